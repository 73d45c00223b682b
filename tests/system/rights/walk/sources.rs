//! Finds all calls and routes in the sources.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use rights::Port;

use super::{requests, rules};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn files(dir: impl AsRef<Path>) -> Vec<PathBuf> {
    let entries = fs::read_dir(Path::new(ROOT).join(dir)).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(path) } else { vec![path] }).collect()
}

/// A file without its comments and its module of tests.
fn code(path: impl AsRef<Path>) -> String {
    let text = fs::read_to_string(Path::new(ROOT).join(path)).unwrap();
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    Vec::from_iter(lines.filter(|line| !line.trim_start().starts_with("//"))).join("\n")
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_else(|| panic!("a source has no {start:?}: teach this file its new form")).0
}

/// The strings of some code that begin with a slash.
fn paths_in(code: &str) -> Vec<&str> {
    code.split('"').skip(1).step_by(2).filter(|text| text.starts_with('/')).collect()
}

fn rpcs(dir: &str) -> Vec<String> {
    let mut found = Vec::new();
    for text in files(dir).iter().map(code) {
        let words = Vec::from_iter(text.split([' ', '\n', ';', '(', '{']).filter(|word| !word.is_empty()));
        let (mut package, mut service) = ("", "");
        for pair in words.windows(2) {
            match pair[0] {
                "package" => package = pair[1],
                "service" => service = pair[1],
                "rpc" => found.push(format!("rpc /{package}.{service}/{}", pair[1])),
                _ => {}
            }
        }
    }
    found
}

/// The calls of the etcd port, each with its paths in the gateway.
pub fn etcd_calls() -> BTreeMap<String, Vec<String>> {
    let text = code("components/front/services/src/etcd/calls.rs");
    let paths = paths_in(between(&text, "const CALLS", "\n];"));
    let rows = paths.chunk_by(|_, next| !next.contains('.'));
    rows.map(|row| (row[0].to_owned(), row[1..].iter().map(|path| (*path).to_owned()).collect())).collect()
}

/// The text before the parenthesis that ends a call.
fn arguments(rest: &str) -> &str {
    let mut depth = 1;
    for (at, letter) in rest.char_indices() {
        depth += i32::from(letter == '(') - i32::from(letter == ')');
        if depth == 0 {
            return &rest[..at];
        }
    }
    panic!("a call has no end: {rest}");
}

fn methods_in(code: &str) -> Vec<String> {
    let words = Vec::from_iter(code.split_inclusive(|letter: char| !letter.is_alphanumeric() && letter != '_'));
    let all = ["get(", "head(", "post(", "put(", "patch(", "delete(", "options(", "any("].into_iter();
    all.filter(|method| words.contains(method)).map(|method| method.trim_end_matches('(').to_uppercase()).collect()
}

/// The methods of a route stand in its call, in a variable, or in a function of a neighbouring file.
fn methods(file: &Path, text: &str, handlers: &str) -> Vec<String> {
    let handlers = handlers.trim_matches([' ', '\n', ',']);
    let found = match handlers.strip_suffix("()").and_then(|call| call.split_once("::")) {
        _ if !methods_in(handlers).is_empty() => methods_in(handlers),
        Some((module, function)) => {
            let neighbour = code(file.with_file_name(format!("{module}.rs")));
            methods_in(between(&neighbour, &format!("fn {function}("), "\n}"))
        }
        None => methods_in(between(text, &format!("let {handlers} ="), ";")),
    };
    assert!(!found.is_empty(), "{handlers} in {} has no known method", file.display());
    found
}

fn routes(file: &Path) -> Vec<String> {
    let text = code(file);
    let is_pd = file.ends_with("http/pd/mod.rs");
    let others = [".nest(", ".nest_service(", ".route_service("].map(|call| text.matches(call).count());
    assert_eq!(others, [usize::from(is_pd), 0, 0], "{} adds routes in an unknown way", file.display());
    // The coordinator nests all routes that its router `all` does not name itself.
    let top = is_pd.then(|| text.find("let all = Router").unwrap()..text.find("all.layer(").unwrap());
    let mut found = Vec::new();
    for (at, call) in text.match_indices(".route(") {
        let (path, handlers) = arguments(&text[at + call.len()..]).split_once(',').unwrap();
        let paths = match path {
            "grpc_path" | "&path" if file.ends_with("etcd/routes.rs") => continue,
            "AUTH_PATH" => vec![client::admin::AUTH_PATH],
            "path" => paths_in(between(&text, "let paths = [", "];")),
            _ => paths_in(path),
        };
        assert!(!paths.is_empty(), "{path} in {} is no known path", file.display());
        let nest = if top.as_ref().is_some_and(|top| !top.contains(&at)) { "/pd/api/v1" } else { "" };
        for path in paths {
            let parts = path.split('/').map(|part| if part.starts_with('{') { "*" } else { part });
            let path = Vec::from_iter(parts).join("/");
            found.extend(methods(file, &text, handlers).iter().map(|method| format!("{method} {nest}{path}")));
        }
    }
    found
}

fn port_of(file: &Path) -> Port {
    let lies_in = |dir: &str| file.ancestors().any(|parent| parent.ends_with(dir));
    match (lies_in("src/http/status"), lies_in("src/etcd")) {
        (true, _) => Port::Status,
        (_, true) => Port::Etcd,
        _ => Port::Main,
    }
}

#[test]
fn each_call_and_route_has_a_rule_and_each_rule_has_a_call() {
    let mut sources = [files("components/front/server/src"), files("components/front/services/src")].concat();
    sources.retain(|file| file.extension().is_some_and(|extension| extension == "rs"));
    let of_etcd = Vec::from_iter(etcd_calls().keys().map(|path| format!("rpc {path}")).chain(rpcs("proto/grpc")));
    for (port, calls) in [(Port::Main, rpcs("proto")), (Port::Status, Vec::new()), (Port::Etcd, of_etcd)] {
        let pages = sources.iter().filter(|file| port_of(file) == port).flat_map(|file| routes(file));
        let found = BTreeSet::from_iter(pages.chain(calls));
        let ruled = BTreeSet::from_iter(rules::at(port).into_keys());
        let new = &found - &ruled;
        assert!(new.is_empty(), "say in walk/rules.rs and access/table.rs who may use {new:?} at the port {port:?}");
        assert_eq!(&ruled - &found, BTreeSet::new(), "these rules of the port {port:?} have no call");
    }
}

#[test]
fn each_request_of_the_layer_is_drawn() {
    let text = code("components/machines/mvcc/src/message.rs");
    let tags = between(&text, "\nmessages! {", "\n}").split_whitespace().filter_map(|word| word.parse::<u8>().ok());
    let drawn = requests::all().map(|kind| kind.tag).filter(|tag| *tag != 0);
    assert_eq!(BTreeSet::from_iter(tags), BTreeSet::from_iter(drawn), "add the new request to walk/requests.rs");
}
