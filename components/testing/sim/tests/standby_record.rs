//! The record of a standby. The scenes test the rest of the crate `standby`, so it has no test program of its own.

use standby::Record;
use types::Timestamp;

const TEXT: &str = concat!(
    r#"{"since":1,"address":"a:2","primary":{"cluster":3,"birth":4,"recoveries":5},"#,
    r#""own":{"cluster":6,"birth":7,"recoveries":8},"clocks":{"primary":9,"own":10},"checkpoint":11,"#,
    r#""torn":{"until":12,"whole_at":13},"needs_full_sync":true,"stopped":"why"}"#
);

#[test]
fn a_record_keeps_its_bytes() {
    assert_eq!(Record::decode(TEXT.as_bytes()).map(|record| record.encode()), Some(TEXT.into()));
    assert!((0..TEXT.len()).all(|end| Record::decode(&TEXT.as_bytes()[..end]).is_none()));
}

#[test]
fn times_cross_between_clocks_that_are_a_minute_apart() {
    let at = |seconds: u64| Timestamp::from_parts(seconds * 1000, 0);
    let times = format!(r#"{},"own":{}}},"checkpoint":{}"#, at(160).get(), at(100).get(), at(157).get());
    let record = Record::decode(TEXT.replace(r#"9,"own":10},"checkpoint":11"#, &times).as_bytes()).unwrap();
    assert_eq!((record.caught_up(), record.primary_time(at(130))), (Some(at(97)), at(190)));
}
