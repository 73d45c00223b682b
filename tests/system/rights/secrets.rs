//! Values, passwords and tokens reach no log, and no file that another user of the machine can read.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use rights::{Change, ROOT};
use serde_json::json;

use super::etcd_port::passes;
use super::{ADMIN, Guarded, STORE, transactional};
use crate::etcd::calls::{Endpoint, base64};
use crate::support::process::line_with;
use crate::support::run;

const VALUE: &str = "PrivateValue";
const PASSWORD: &str = "PrivatePassword";

/// The forms in which a log may show a text.
fn forms(text: &str) -> [String; 5] {
    let hex = String::from_iter(text.bytes().map(|byte| format!("{byte:02x}")));
    let numbers = format!("{:?}", text.as_bytes()).trim_matches(['[', ']']).to_owned();
    [text.to_owned(), base64(text), hex.to_uppercase(), hex, numbers]
}

#[test]
fn no_level_of_the_log_shows_a_value_a_password_or_a_token() {
    run(async {
        // Three stores, because only then a leader sends entries. Each request counts as slow.
        let mut guarded = Guarded::start(transactional(3).setting("LOG__SLOW_THRESHOLD_MS", 1)).await;
        guarded.add_user("root", &[ROOT], None).await;
        guarded.enable().await;
        let client = Endpoint::secured(&guarded.etcd[0], &guarded.security(ADMIN));
        let login = json!({ "name": "root", "password": PASSWORD });
        let mut secrets = vec![VALUE.to_owned(), PASSWORD.to_owned()];
        for level in ["error", "warn", "info", "debug", "trace"] {
            guarded.ctl(STORE, &["log-level", level]).unwrap();
            passes(&client, "auth/user/changepw", login.clone()).await;
            let answer = passes(&client, "auth/authenticate", login.clone()).await;
            let token = answer["token"].as_str().unwrap();
            client.showing("token", token).insist(level, VALUE).await;
            guarded.ctl(ADMIN, &["kv", "put", level, VALUE]).unwrap();
            assert!(guarded.ctl(ADMIN, &["kv", "get", level]).unwrap().contains(VALUE));
            guarded.ctl("stranger", &["kv", "put", level, VALUE]).unwrap_err();
            guarded.change(Change::AddRole { role: level.to_owned() }).await;

            let policy = fs::read(guarded.cluster.stores[0].data_dir.join("POLICY")).unwrap();
            let policy = String::from_utf8_lossy(&policy);
            // The token goes on with the user's name.
            let secret = &token[..42];
            assert!(policy.contains(secret));
            secrets.extend([secret.to_owned(), policy.split_once(r#""hash":""#).unwrap().1[..42].to_owned()]);
        }
        // A stop writes the last lines.
        for store in &mut guarded.cluster.stores {
            store.stop_in_order().await;
        }
        let logs = guarded.logs();
        line_with(&logs, &["send", "MsgAppend"]).expect("the level debug was on");
        for form in secrets.iter().flat_map(|secret| forms(secret)) {
            assert_eq!(logs.lines().find(|line| line.contains(&form)), None, "a line shows {form}");
        }

        let data_dir = &guarded.cluster.stores[0].data_dir;
        let folders = fs::read_dir(data_dir).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_dir());
        for path in folders.chain([data_dir.clone(), data_dir.join("POLICY")]) {
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0, "{path:?}");
        }
    });
}
