//! Finds slips in the settings of S3, which would make its client panic. No message shows a value: it may be a secret.

use object_store::ClientConfigKey;
use object_store::aws::AmazonS3ConfigKey as Key;
use reqwest::Url;

type Variable = (String, String);

/// Checks the values that count: a setting wins over the environment.
pub(super) fn check(environment: &[Variable], settings: &[Variable]) -> Result<(), String> {
    let key = |name: &str| name.to_ascii_lowercase().parse::<Key>().ok();
    let all = || environment.iter().chain(settings).filter_map(|variable| Some((key(&variable.0)?, variable)));
    let last = |wanted: Key| all().rfind(|(key, _)| *key == wanted).map(|(_, variable)| variable);
    let allows_http = last(Key::Client(ClientConfigKey::AllowHttp))
        .is_some_and(|(_, value)| ["1", "true", "on", "yes", "y"].contains(&value.to_ascii_lowercase().as_str()));
    for (key, (name, value)) in all().filter(|(key, variable)| last(*key) == Some(variable)) {
        let slip = match key {
            Key::Endpoint | Key::S3Endpoint => of_word(value).or_else(|| of_endpoint(value, allows_http)),
            Key::Region | Key::DefaultRegion => of_word(value).or_else(|| of_region(value)),
            Key::AccessKeyId | Key::Token => of_word(value),
            // Some services allow spaces and quotes in a secret.
            Key::SecretAccessKey => value.contains(char::is_control).then_some(LINE_END),
            _ => None,
        };
        if let Some(slip) = slip {
            return Err(format!("{name} {slip}"));
        }
    }
    Ok(())
}

const LINE_END: &str = "has a line end or another control character: remove it; `echo` adds one, and `printf` does not";

fn of_word(value: &str) -> Option<&'static str> {
    if value.contains(char::is_control) {
        Some(LINE_END)
    } else if value.starts_with(['"', '\'']) || value.ends_with(['"', '\'']) {
        Some("has quotes in its value: remove them")
    } else if !value.chars().all(|letter| letter.is_ascii_graphic()) {
        Some("has a space, or a character that is not ASCII: remove it")
    } else {
        None
    }
}

fn of_endpoint(value: &str, allows_http: bool) -> Option<&'static str> {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._~:/[]%@+".contains(letter);
    let url = Url::parse(value).ok().filter(|url| url.has_host() && value.chars().all(is_plain));
    match url.as_ref().map(Url::scheme).filter(|scheme| value[scheme.len()..].starts_with("://")) {
        Some("http") if !allows_http => Some("has no encryption: use https://, or set AWS_ALLOW_HTTP=true"),
        Some("http" | "https") => None,
        _ => Some("is no URL: give one such as https://minio.example:9000, or unset it for Amazon's S3"),
    }
}

/// The name becomes a part of a host's name.
fn of_region(value: &str) -> Option<&'static str> {
    let is_name = value.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._".contains(letter));
    (!is_name).then_some("is no name of a region: give one such as eu-west-1")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slip_is_named_without_its_value() {
        let variable = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        for (name, value, words) in [
            ("AWS_ENDPOINT_URL", "127.0.0.1:9000", "is no URL"),
            ("AWS_ENDPOINT_URL", "localhost:9000", "is no URL"),
            ("AWS_ENDPOINT_URL", "https:/minio:9000", "is no URL"),
            ("AWS_ENDPOINT_URL", "https://minio:port", "is no URL"),
            ("AWS_ENDPOINT_URL_S3", "https://<host>", "is no URL"),
            ("AWS_ENDPOINT_URL", "\"https://minio\"", "quotes"),
            ("AWS_ENDPOINT_URL", "https://minio\r", "line end"),
            ("AWS_ENDPOINT", "http://minio:9000", "AWS_ALLOW_HTTP"),
            ("AWS_ACCESS_KEY_ID", "sesame\n", "line end"),
            ("AWS_SECRET_ACCESS_KEY", "sesame\n", "line end"),
            ("AWS_SESSION_TOKEN", "open sesame", "a space"),
            ("AWS_REGION", "eu/west", "no name of a region"),
        ] {
            let said = check(&[variable(name, value)], &[]).err().unwrap_or_default();
            assert!(said.starts_with(name) && said.contains(words) && !said.contains("sesame"), "{value:?}: {said}");
        }
        let settings = [variable("AWS_ENDPOINT_URL", "http://[::1]:9000/"), variable("AWS_ALLOW_HTTP", "True")];
        assert_eq!(check(&[variable("AWS_ENDPOINT_URL", "replaced")], &settings), Ok(()));
    }
}
