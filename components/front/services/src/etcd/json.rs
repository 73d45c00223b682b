//! Reads and writes etcd's messages as JSON, in the form that etcd's JSON gateway (grpc-gateway) uses.
//!
//! Bytes are base64, and numbers of 64 bits are strings. An answer leaves out each field that has its default. A
//! request may name a field as `range_end` or as `rangeEnd`, and may have unknown fields. It may give a number bare or
//! as a string, and an enum by its name or by its number.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use proto::etcdserverpb::watch_create_request::FilterType;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{self as pb, request_op, response_op};
use serde_json::Value;

/// A request, or a field of one.
pub trait FromJson: Sized {
    /// Reads the value from JSON.
    ///
    /// # Errors
    /// A sentence about the first value that does not fit.
    fn from_json(value: &Value) -> Result<Self, String>;
}

/// An answer, or a field of one.
pub trait ToJson {
    /// Appends the JSON to a text.
    fn write_json(&self, out: &mut String);

    /// Returns whether this is the default value, which a message leaves out.
    fn is_default(&self) -> bool {
        false
    }
}

impl FromJson for Bytes {
    fn from_json(value: &Value) -> Result<Self, String> {
        let text = value.as_str().ok_or("give the bytes as a string in base64")?;
        // The program `base64` breaks long lines.
        let text = text.replace(['\r', '\n'], "");
        let text = text.trim_end_matches('=');
        let decoded = STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text));
        decoded.map(Self::from).map_err(|_| "illegal base64 data".to_owned())
    }
}

/// The words after a number that is refused because it may have lost digits.
pub(super) const ROUNDED: &str = "may be rounded: write all its digits, in Lua by cjson's encode_number_precision(16)";

impl FromJson for i64 {
    fn from_json(value: &Value) -> Result<Self, String> {
        // Lua writes numbers as floats with 14 digits. A larger float may be a rounded revision, and is refused.
        let whole = || value.as_f64().filter(|number| number.fract() == 0.0 && number.abs() < 1e14);
        let number = value.as_i64().or_else(|| value.as_str()?.parse().ok()).or_else(|| Some(whole()? as Self));
        number.ok_or_else(|| match value.as_f64() {
            Some(float) if value.is_f64() && float.abs() >= 1e14 => {
                format!("{float:e} {ROUNDED}")
            }
            _ => "give a whole number of 64 bits, bare or as a string".to_owned(),
        })
    }
}

impl FromJson for String {
    fn from_json(value: &Value) -> Result<Self, String> {
        value.as_str().map(str::to_owned).ok_or_else(|| "give a string".to_owned())
    }
}

impl FromJson for bool {
    fn from_json(value: &Value) -> Result<Self, String> {
        value.as_bool().ok_or_else(|| "give true or false".to_owned())
    }
}

impl<T: FromJson> FromJson for Option<T> {
    fn from_json(value: &Value) -> Result<Self, String> {
        T::from_json(value).map(Some)
    }
}

impl<T: FromJson> FromJson for Vec<T> {
    fn from_json(value: &Value) -> Result<Self, String> {
        list(value, T::from_json)
    }
}

fn list<T>(value: &Value, element: impl Fn(&Value) -> Result<T, String>) -> Result<Vec<T>, String> {
    value.as_array().ok_or("give a list")?.iter().map(element).collect()
}

/// Reads an enum by its name or by its number, and returns the number.
fn variant<E: Into<i32>>(value: &Value, by_name: fn(&str) -> Option<E>) -> Result<i32, String> {
    let number = value.as_str().and_then(by_name).map(Into::into).or_else(|| value.as_i64()?.try_into().ok());
    number.ok_or_else(|| "unknown value for this enum: give its name in capitals, or its number".to_owned())
}

/// Reads a field of an object, whose name may be in snake case or in camel case. `null` counts as absent.
fn field<T>(object: &Value, name: &str, read: impl Fn(&Value) -> Result<T, String>) -> Result<Option<T>, String> {
    if !object.is_object() && !object.is_null() {
        return Err("give an object".to_owned());
    }
    let capital = |word: &str| word[..1].to_ascii_uppercase() + &word[1..];
    let camel = || name.split('_').enumerate().map(|(at, word)| if at == 0 { word.to_owned() } else { capital(word) });
    let value = object.get(name).or_else(|| object.get(camel().collect::<String>())).filter(|value| !value.is_null());
    value.map(read).transpose().map_err(|problem| format!("{name}: {problem}"))
}

/// Expands to the first of one or two expressions. The macros below use it to give an optional argument a default.
macro_rules! first {
    ($first:expr $(, $second:expr)?) => {
        $first
    };
}

/// Implements `FromJson` for each listed message. `field = "name"` gives the field another name in JSON.
/// `field by reader` gives it a reader of its own, as an enum needs: its type is only `i32`. The cases of a `oneof`
/// follow `;`.
macro_rules! requests {
    ($($message:ident {
        $($field:ident $(= $name:literal)? $(by $read:expr)?),*
        $(; $oneof:ident: $($case:literal => $variant:path),+)?
    })*) => {$(
        impl FromJson for pb::$message {
            fn from_json(object: &Value) -> Result<Self, String> {
                field(object, "?", bool::from_json)?;
                Ok(Self {
                    $($field: field(object, first!($($name,)? stringify!($field)), first!($($read,)? FromJson::from_json))?
                        .unwrap_or_default(),)*
                    $($oneof: None$(.or(field(object, $case, FromJson::from_json)?.map($variant)))+)?
                })
            }
        }
    )*};
}

requests! {
    RangeRequest {
        key, range_end, limit, revision, serializable, keys_only, count_only,
        min_mod_revision, max_mod_revision, min_create_revision, max_create_revision,
        sort_order by |value| variant(value, SortOrder::from_str_name),
        sort_target by |value| variant(value, SortTarget::from_str_name)
    }
    PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease }
    DeleteRangeRequest { key, range_end, prev_kv }
    RequestOp {
        ; request:
        "request_range" => request_op::Request::RequestRange,
        "request_put" => request_op::Request::RequestPut,
        "request_delete_range" => request_op::Request::RequestDeleteRange,
        "request_txn" => request_op::Request::RequestTxn
    }
    Compare {
        key, range_end,
        result by |value| variant(value, CompareResult::from_str_name),
        target by |value| variant(value, CompareTarget::from_str_name)
        ; target_union:
        "version" => TargetUnion::Version,
        "create_revision" => TargetUnion::CreateRevision,
        "mod_revision" => TargetUnion::ModRevision,
        "value" => TargetUnion::Value,
        "lease" => TargetUnion::Lease
    }
    TxnRequest { compare, success, failure }
    CompactionRequest { revision, physical }
    WatchRequest {
        ; request_union:
        "create_request" => RequestUnion::CreateRequest,
        "cancel_request" => RequestUnion::CancelRequest,
        "progress_request" => RequestUnion::ProgressRequest
    }
    WatchCreateRequest {
        key, range_end, start_revision, progress_notify, prev_kv, watch_id, fragment,
        filters by |value| list(value, |filter| variant(filter, FilterType::from_str_name))
    }
    WatchCancelRequest { watch_id }
    WatchProgressRequest {}
    LeaseGrantRequest { ttl = "TTL", id = "ID" }
    LeaseRevokeRequest { id = "ID" }
    LeaseKeepAliveRequest { id = "ID" }
    LeaseTimeToLiveRequest { id = "ID", keys }
    LeaseLeasesRequest {}
    MemberListRequest { linearizable }
    AlarmRequest { action by |value| variant(value, AlarmAction::from_str_name) }
    StatusRequest {}
    DefragmentRequest {}
    SnapshotRequest {}
    LockRequest { name, lease }
    UnlockRequest { key }
    CampaignRequest { name, lease, value }
    ProclaimRequest { leader, value }
    LeaderRequest { name }
    ResignRequest { leader }
    LeaderKey { name, key, rev, lease }
    AuthEnableRequest {}
    AuthDisableRequest {}
    AuthStatusRequest {}
    AuthenticateRequest { name, password }
    AuthUserAddRequest { name, password, options, hashed_password }
    UserAddOptions { no_password }
    AuthUserGetRequest { name }
    AuthUserListRequest {}
    AuthUserDeleteRequest { name }
    AuthUserChangePasswordRequest { name, password, hashed_password }
    AuthUserGrantRoleRequest { user, role }
    AuthUserRevokeRoleRequest { name, role }
    AuthRoleAddRequest { name }
    AuthRoleGetRequest { role }
    AuthRoleListRequest {}
    AuthRoleDeleteRequest { role }
    AuthRoleGrantPermissionRequest { name, perm }
    AuthRoleRevokePermissionRequest { role, key, range_end }
    Permission { key, range_end, perm_type by |value| variant(value, pb::permission::Type::from_str_name) }
}

macro_rules! scalars {
    ($($type:ty: |$value:ident, $out:ident| $write:expr;)*) => {$(
        impl ToJson for $type {
            fn write_json(&self, $out: &mut String) {
                let $value = self;
                // A write to a string cannot fail.
                let _ = $write;
            }

            fn is_default(&self) -> bool {
                *self == <$type>::default()
            }
        }
    )*};
}

scalars! {
    Bytes: |bytes, out| write!(out, "\"{}\"", STANDARD.encode(bytes));
    i64: |number, out| write!(out, "\"{number}\"");
    u64: |number, out| write!(out, "\"{number}\"");
    bool: |flag, out| write!(out, "{flag}");
    String: |text, out| write!(out, "{}", Value::from(text.as_str()));
}

impl<T: ToJson> ToJson for Option<T> {
    fn write_json(&self, out: &mut String) {
        self.iter().for_each(|message| message.write_json(out));
    }

    fn is_default(&self) -> bool {
        self.is_none()
    }
}

impl<T: ToJson> ToJson for Vec<T> {
    fn write_json(&self, out: &mut String) {
        out.push('[');
        for (at, element) in self.iter().enumerate() {
            out.push_str(if at == 0 { "" } else { "," });
            element.write_json(out);
        }
        out.push(']');
    }

    fn is_default(&self) -> bool {
        self.is_empty()
    }
}

fn object(out: &mut String, fields: &[(&str, &dyn ToJson)]) {
    out.push('{');
    for (at, (name, value)) in fields.iter().filter(|(_, value)| !value.is_default()).enumerate() {
        out.extend([if at == 0 { "\"" } else { ",\"" }, name, "\":"]);
        value.write_json(out);
    }
    out.push('}');
}

macro_rules! answers {
    ($($message:ident { $($field:ident $(= $name:literal)?),* })*) => {$(
        impl ToJson for pb::$message {
            fn write_json(&self, out: &mut String) {
                object(out, &[$((first!($($name,)? stringify!($field)), &self.$field)),*]);
            }
        }
    )*};
}

answers! {
    ResponseHeader { cluster_id, member_id, revision, raft_term }
    KeyValue { key, create_revision, mod_revision, version, value, lease }
    RangeResponse { header, kvs, more, count }
    RangeStreamResponse { range_response }
    PutResponse { header, prev_kv }
    DeleteRangeResponse { header, deleted, prev_kvs }
    TxnResponse { header, succeeded, responses }
    CompactionResponse { header }
    WatchResponse { header, watch_id, created, canceled, compact_revision, cancel_reason, fragment, events }
    LeaseGrantResponse { header, id = "ID", ttl = "TTL" }
    LeaseRevokeResponse { header }
    LeaseKeepAliveResponse { header, id = "ID", ttl = "TTL" }
    LeaseTimeToLiveResponse { header, id = "ID", ttl = "TTL", granted_ttl = "grantedTTL", keys }
    LeaseLeasesResponse { header, leases }
    LeaseStatus { id = "ID" }
    MemberListResponse { header, members }
    Member { id = "ID", name, peer_ur_ls = "peerURLs", client_ur_ls = "clientURLs", is_learner = "isLearner" }
    AlarmResponse { header, alarms }
    SnapshotResponse { header, remaining_bytes, blob }
    HeaderResponse { header }
    LockResponse { header, key }
    CampaignResponse { header, leader }
    LeaderResponse { header, kv }
    LeaderKey { name, key, rev, lease }
    AuthStatusResponse { header, enabled, auth_revision = "authRevision" }
    AuthenticateResponse { header, token }
    AuthUserGetResponse { header, roles }
    AuthUserListResponse { header, users }
    AuthRoleGetResponse { header, perm }
    AuthRoleListResponse { header, roles }
    StatusResponse {
        header, version, db_size = "dbSize", leader, raft_index = "raftIndex", raft_term = "raftTerm",
        raft_applied_index = "raftAppliedIndex", errors, db_size_in_use = "dbSizeInUse",
        storage_version = "storageVersion", db_size_quota = "dbSizeQuota"
    }
}

impl ToJson for pb::ResponseOp {
    fn write_json(&self, out: &mut String) {
        match &self.response {
            Some(response_op::Response::ResponseRange(answer)) => object(out, &[("response_range", answer)]),
            Some(response_op::Response::ResponsePut(answer)) => object(out, &[("response_put", answer)]),
            Some(response_op::Response::ResponseDeleteRange(answer)) => {
                object(out, &[("response_delete_range", answer)])
            }
            Some(response_op::Response::ResponseTxn(answer)) => object(out, &[("response_txn", answer)]),
            None => object(out, &[]),
        }
    }
}

impl ToJson for pb::AlarmMember {
    fn write_json(&self, out: &mut String) {
        object(out, &[("memberID", &self.member_id), ("alarm", &self.alarm().as_str_name().to_owned())]);
    }
}

impl ToJson for pb::Permission {
    fn write_json(&self, out: &mut String) {
        let kind = (self.perm_type != 0).then(|| self.perm_type().as_str_name().to_owned());
        object(out, &[("permType", &kind), ("key", &self.key), ("range_end", &self.range_end)]);
    }
}

impl ToJson for pb::Event {
    fn write_json(&self, out: &mut String) {
        let kind = (self.r#type != 0).then(|| self.r#type().as_str_name().to_owned());
        object(out, &[("type", &kind), ("kv", &self.kv), ("prev_kv", &self.prev_kv)]);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;
    use types::seed::Rng;

    use super::*;

    #[test]
    fn both_spellings_and_both_forms_mean_the_same() {
        let plain = json!({"key": "YQ==", "range_end": "Yg==", "limit": 2, "sort_order": 2});
        let other = json!({"key": "YQ\n==", "rangeEnd": "Yg==", "limit": "2", "sortOrder": "DESCEND", "revision": null, "new": []});
        let expected =
            pb::RangeRequest { key: "a".into(), range_end: "b".into(), limit: 2, sort_order: 2, ..Default::default() };
        assert_eq!(
            [plain, other].map(|value| pb::RangeRequest::from_json(&value).unwrap()),
            [expected.clone(), expected]
        );
    }

    #[test]
    fn a_refusal_names_the_field() {
        let request = json!({"success": [{"requestPut": {"key": "a"}}]});
        assert_eq!(pb::TxnRequest::from_json(&request).unwrap_err(), "success: request_put: key: illegal base64 data");
        assert!(pb::StatusRequest::from_json(&json!([])).is_err());
    }

    fn any_value(rng: &mut Rng, depth: u32) -> Value {
        const NAMES: [&str; 8] = ["success", "compare", "request_txn", "requestPut", "key", "lease", "target", "value"];
        match rng.below(if depth == 0 { 5 } else { 9 }) {
            0 => Value::Null,
            1 => json!(rng.next_u64() as i64 >> rng.below(64)),
            2 => json!(["YQ==", "MOD", "7", "é", ""][rng.below(5) as usize]),
            3 => json!(true),
            4 => json!(0.5),
            5 => (0..rng.below(3)).map(|_| any_value(rng, depth - 1)).collect(),
            _ => (0..rng.below(3)).map(|_| (NAMES[rng.below(8) as usize], any_value(rng, depth - 1))).collect(),
        }
    }

    #[test]
    fn any_json_is_a_request_or_a_refusal() {
        let mut rng = Rng::new(5);
        let accepted = (0..5000).filter(|_| pb::TxnRequest::from_json(&any_value(&mut rng, 5)).is_ok()).count();
        assert!((500..4500).contains(&accepted), "{accepted}");
    }

    #[test]
    fn loose_forms_pass_but_no_rounded_revision() {
        for text in ["+/8=", "+/8", "-_8=", "-_8"] {
            assert_eq!(Bytes::from_json(&json!(text)).unwrap(), [0xfb, 0xff][..]);
        }
        let numbers = [30.0, 30.5, 9.041_848_786_657_3e14].map(|number| i64::from_json(&json!(number)).ok());
        assert_eq!(numbers, [Some(30), None, None]);
        let refusal = i64::from_json(&json!(9.041_848_786_657_3e14)).unwrap_err();
        assert!(refusal.starts_with("9.0418487866573e14 may be rounded"), "{refusal}");
    }
}
