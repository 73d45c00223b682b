//! The coordinator's client as the oracle of transactions, against a coordinator that acts like pd-server v8.5.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use testkit::wait::eventually;
use types::{SafePoints, Timestamp};

use crate::pd::start;

fn points(gc: u64, txn: u64) -> SafePoints {
    SafePoints { gc: Timestamp(gc), txn: Timestamp(txn), ..SafePoints::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn questions_share_a_stream_until_it_fails() {
    let (member, _, client) = start().await;
    assert_eq!(client.timestamps(1).await.unwrap(), Timestamp::from_parts(1, 1));
    assert_eq!(client.timestamps(5).await.unwrap(), Timestamp::from_parts(1, 6));
    assert_eq!(member.own().tso_streams, 1);

    member.own().is_follower = true;
    let calls = member.own().calls;
    let lead_again = async {
        eventually("a refused question", || member.own().calls > calls).await;
        member.own().is_follower = false;
    };
    let (timestamp, ()) = tokio::join!(client.timestamps(1), lead_again);
    assert_eq!(timestamp.unwrap(), Timestamp::from_parts(1, 7));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_answer_to_an_abandoned_question_reaches_no_caller() {
    let (member, _, client) = start().await;
    client.timestamps(1).await.unwrap();
    let delay = Arc::clone(&member.own().tso_delay).lock_owned();
    let delay = delay.await;
    tokio::select! {
        answer = client.timestamps(1) => panic!("the answer is delayed, and {answer:?} came"),
        _ = eventually("the second question", || member.own().last_timestamp == 2) => {}
    }
    drop(delay);
    assert_eq!(client.timestamps(1).await.unwrap(), Timestamp::from_parts(1, 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn barriers_limit_the_safe_points_with_the_older_calls() {
    let (_member, _, client) = start().await;
    let (reader, hour) = (Bytes::from_static(b"reader"), Duration::from_secs(3600));
    assert_eq!(client.safe_points().await.unwrap(), points(0, 0));
    client.set_barrier(&reader, Timestamp(50), hour).await.unwrap();
    assert_eq!(client.advance_safe_points(points(0, 80)).await.unwrap(), points(0, 50));
    assert_eq!(client.safe_points().await.unwrap().gc, Timestamp::ZERO, "locks are not resolved yet");
    assert_eq!(client.advance_safe_points(points(70, 0)).await.unwrap(), points(50, 50));
    assert_eq!(client.advance_safe_points(points(10, 20)).await.unwrap(), points(50, 50));
    assert_eq!(client.safe_points().await.unwrap(), points(50, 50));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_barrier_holds_the_safe_point_where_it_is() {
    let (_member, _, client) = start().await;
    assert_eq!(client.advance_safe_points(points(60, 60)).await.unwrap(), points(60, 60));
    client.set_barrier(&Bytes::from_static(b"late"), Timestamp(40), Duration::from_secs(3600)).await.unwrap();
    assert_eq!(client.advance_safe_points(points(0, 90)).await.unwrap(), points(60, 60));
}
