//! Ends a call at the time that its client has named in `grpc-timeout`.

use std::time::Duration;

use axum::http::HeaderMap;
use axum::response::Response;
use futures::future::BoxFuture;
use tokio::time::timeout;
use tonic::Status;

/// gRPC allows at most this many digits in a timeout.
const MAX_DIGITS: usize = 8;

/// Returns how long the client waits. A malformed value counts as no limit.
pub(super) fn of(request: &HeaderMap) -> Option<Duration> {
    parse(request.get("grpc-timeout")?.as_bytes())
}

/// Parses a timeout of gRPC. For example, `250m` is 250 milliseconds.
fn parse(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last().filter(|(_, digits)| digits.len() <= MAX_DIGITS)?;
    let count: u32 = str::from_utf8(digits).ok()?.parse().ok()?;
    let unit = match unit {
        b'H' => Duration::from_secs(3600),
        b'M' => Duration::from_secs(60),
        b'S' => Duration::from_secs(1),
        b'm' => Duration::from_millis(1),
        b'u' => Duration::from_micros(1),
        b'n' => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * count)
}

/// Ends a call whose response has not begun within the limit. A stream of answers that has begun is not limited
/// here, because its client ends it.
pub(super) async fn within(limit: Option<Duration>, answer: BoxFuture<'static, Response>) -> Response {
    match limit {
        Some(limit) => {
            timeout(limit, answer).await.unwrap_or_else(|_| Status::deadline_exceeded("Timeout expired").into_http())
        }
        None => answer.await,
    }
}

#[cfg(test)]
mod tests {
    use types::seed::Rng;

    use super::*;

    #[test]
    fn each_unit_is_read_with_up_to_eight_digits() {
        let units = [('H', 3_600_000_000_000), ('M', 60_000_000_000), ('S', 1_000_000_000), ('m', 1_000_000)];
        let mut rng = Rng::new(1);
        for (unit, nanos) in units.into_iter().chain([('u', 1_000), ('n', 1)]) {
            for count in (0..200).map(|_| rng.below(100_000_000)).chain([0, 99_999_999]) {
                let read = parse(format!("{count}{unit}").as_bytes());
                assert_eq!(read.map(|limit| limit.as_nanos()), Some(u128::from(count) * nanos), "{count}{unit}");
            }
        }
    }

    #[tokio::test]
    async fn a_late_call_ends_with_the_code_of_a_deadline() {
        let response = within(Some(Duration::from_millis(1)), Box::pin(std::future::pending())).await;
        let code = Status::from_header_map(response.headers()).map(|status| status.code());
        assert_eq!(code, Some(tonic::Code::DeadlineExceeded));
    }

    #[test]
    fn a_value_without_sense_is_no_limit() {
        for value in [&b""[..], b"S", b"5", b"5s", b"-5S", b"1.5S", b" 5S", b"100000000n", b"\xff1S"] {
            assert_eq!(parse(value), None, "{value:?}");
        }
    }
}
