//! Tracks the deadline that a client sets with the header `grpc-timeout`, so that the store begins no request that the
//! client has given up.

use std::time::{Duration, Instant};

use tonic::codegen::http;
use tonic::{Extensions, Status};

/// The time at which the client stops waiting.
#[derive(Clone, Copy, Debug)]
struct Deadline(Instant);

/// Records a request's deadline when its headers arrive. The message itself may arrive much later.
pub(crate) fn note<B>(request: &mut http::Request<B>) {
    let timeout = request.headers().get("grpc-timeout").and_then(|value| parse(value.as_bytes()));
    if let Some(deadline) = timeout.and_then(|timeout| Instant::now().checked_add(timeout)) {
        request.extensions_mut().insert(Deadline(deadline));
    }
}

/// Returns how long the client still waits, or `None` if it has set no timeout. A request whose deadline has passed
/// fails here, before it is proposed. Its client may have sent it again by now, and a compare-and-swap that takes
/// effect late would look like another client's write.
///
/// # Errors
/// `DEADLINE_EXCEEDED`.
pub(crate) fn left(extensions: &Extensions) -> Result<Option<Duration>, Status> {
    let Some(Deadline(deadline)) = extensions.get::<Deadline>() else { return Ok(None) };
    let left = deadline.saturating_duration_since(Instant::now());
    if left.is_zero() {
        return Err(Status::deadline_exceeded("the deadline passed before the request was begun; it has no effect"));
    }
    Ok(Some(left))
}

/// Parses a gRPC timeout: at most eight digits and a unit. Anything else counts as no timeout.
fn parse(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last()?;
    if !(1..=8).contains(&digits.len()) || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number = digits.iter().fold(0, |number, digit| number * 10 + u64::from(digit - b'0'));
    Some(match unit {
        b'H' => Duration::from_secs(number * 3600),
        b'M' => Duration::from_secs(number * 60),
        b'S' => Duration::from_secs(number),
        b'm' => Duration::from_millis(number),
        b'u' => Duration::from_micros(number),
        b'n' => Duration::from_nanos(number),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn timeouts_as_grpc_writes_them() {
        assert_eq!(parse(b"2S"), Some(Duration::from_secs(2)));
        assert_eq!(parse(b"200m"), Some(Duration::from_millis(200)));
        assert_eq!(parse(b"99999999H"), Some(Duration::from_secs(99_999_999 * 3600)));
        for wrong in ["", "S", "2", "2X", "-2S", "123456789S", "2 S"] {
            assert_eq!(parse(wrong.as_bytes()), None, "{wrong:?}");
        }
    }

    #[test]
    fn only_a_passed_deadline_drops_a_request() {
        let with = |timeout: &'static str| {
            let mut request = http::Request::new(());
            request.headers_mut().insert("grpc-timeout", timeout.parse().unwrap());
            note(&mut request);
            request
        };
        assert!(left(with("0n").extensions()).is_err());
        let hour = left(with("1H").extensions()).unwrap().unwrap();
        assert!(hour > Duration::from_secs(3000) && hour <= Duration::from_secs(3600));
        assert_eq!(left(with("nonsense").extensions()).unwrap(), None);
        assert_eq!(left(http::Request::new(()).extensions()).unwrap(), None);
    }
}
