//! Tests that a running proxy reloads when its admin token file or a store credential file changes.

use sizegate_test_support::{HANG_TIMEOUT, Sizegate, eventually};

use super::Folder;

#[test]
fn rotated_token_and_store_option_files_trigger_one_reload_each() {
    let folder = Folder::new();
    let token = folder.write("token", "first");
    let secret = folder.write("secret", "first");
    let endpoint = super::unused_address();
    let yaml = format!(
        "claim_check:\n  store: s3://bucket\n  keys: [{{id: k1, secret: {}}}]\n  store_options: {{endpoint: \
         'http://{endpoint}', allow_http: true, access_key_id: id, secret_access_key_file: {secret}}}",
        "s".repeat(32)
    );
    let proxy = Sizegate::builder(&super::unused_address())
        .yaml(&yaml)
        .env("SIZEGATE__ADMIN__TOKEN_FILE", &token)
        .start_unready();
    proxy.log_line(&["sizegate is listening"]);
    folder.write("token", "second");
    proxy.log_line(&["configuration reloaded", "admin.token_file"]);
    folder.write("secret", "second");
    proxy.log_line(&["claim_check.store_options.secret_access_key"]);
    eventually(HANG_TIMEOUT, "two reloads are counted", || {
        (proxy.metrics().sum("config_reloads_total", &[]) == 2.0).then_some(())
    });
}
