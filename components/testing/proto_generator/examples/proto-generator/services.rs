//! Writes the client, the trait and the server of a gRPC service. Each method is one call into `proto::rpc`.

use prost_build::{Comments, Method, Service, ServiceGenerator};

pub(crate) struct Generator;

impl ServiceGenerator for Generator {
    fn generate(&mut self, service: Service, code: &mut String) {
        let name = &service.name;
        let module = snake_case(name);
        let full_name = format!("{}.{}", service.package, service.proto_name);
        let methods: Vec<_> = service.methods.iter().map(|method| MethodCode::new(&full_name, method)).collect();
        let calls: String = methods.iter().map(|method| method.call.as_str()).collect();
        let handlers: String = methods.iter().map(|method| method.handler.as_str()).collect();
        let routes: String = methods.iter().map(|method| method.route.as_str()).collect();
        let comments = documentation(&service.comments);
        code.push_str(&format!(
            r#"
            #[cfg(feature = "services")]
            pub mod {module}_client {{
                crate::rpc::client!({name}Client);
                impl {name}Client {{ {calls} }}
            }}
            #[cfg(feature = "services")]
            pub mod {module}_server {{
                {comments}
                #[tonic::async_trait]
                pub trait {name}: Send + Sync + 'static {{ {handlers} }}
                crate::rpc::server!({name}Server, {name}, "{full_name}", route);
                fn route<T: {name}>(service: std::sync::Arc<T>, call: crate::rpc::Call) -> crate::rpc::Reply {{
                    match call.path() {{ {routes} _ => call.unknown() }}
                }}
            }}"#
        ));
    }
}

/// A method in the client, in the trait and in the server.
struct MethodCode {
    call: String,
    handler: String,
    route: String,
}

impl MethodCode {
    fn new(service: &str, method: &Method) -> Self {
        let name = &method.name;
        let path = format!("/{service}/{}", method.proto_name);
        let comments = documentation(&method.comments);
        let input = from_submodule(&method.input_type);
        let output = from_submodule(&method.output_type);
        let (sent, taken) = if method.client_streaming {
            (format!("tonic::IntoStreamingRequest<Message = {input}>"), format!("tonic::Streaming<{input}>"))
        } else {
            (format!("tonic::IntoRequest<{input}>"), input)
        };
        let (given, received) = if method.server_streaming {
            (format!("tonic::codegen::BoxStream<{output}>"), format!("tonic::Streaming<{output}>"))
        } else {
            (output.clone(), output)
        };
        let kind = match (method.client_streaming, method.server_streaming) {
            (false, false) => "unary",
            (false, true) => "server_streaming",
            (true, false) => "client_streaming",
            (true, true) => "streaming",
        };
        Self {
            call: format!(
                r#"{comments} pub async fn {name}(&mut self, request: impl {sent}) -> crate::rpc::Answer<{received}> {{
                    self.0.{kind}("{path}", request).await
                }}"#
            ),
            // Clients expect this answer of a call that a service leaves out.
            handler: format!(
                r#"{comments} async fn {name}(&self, _: tonic::Request<{taken}>) -> crate::rpc::Answer<{given}> {{
                    Err(tonic::Status::unimplemented("Not yet implemented"))
                }}"#
            ),
            route: format!(r#""{path}" => call.{kind}(service, |service, request| service.{name}(request)),"#),
        }
    }
}

fn from_submodule(path: &str) -> String {
    if path.starts_with("crate::") { path.to_owned() } else { format!("super::{path}") }
}

fn documentation(comments: &Comments) -> String {
    let mut text = String::new();
    comments.append_with_indent(0, &mut text);
    text
}

/// `meta_storage` for `MetaStorage`.
fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
