//! This binary contains all functions. `_HANDLER` says which one a process runs.

use cdkd_aws::edge::{StartupError, run};

fn main() -> Result<(), StartupError> {
    let name = cdkd_aws::settings::variable("_HANDLER").unwrap_or_default();
    match name.as_str() {
        "adopt" => run(adopt::handle),
        "bootstrap" => run(bootstrap::handle),
        "collect-garbage" => run(collect_garbage::handle),
        "drift" => run(drift::handle),
        "provision" => run(provision::handle),
        "publish-assets" => run(publish_assets::handle),
        "read-assembly" => run(read_assembly::handle),
        "rebuild-index" => run(rebuild_index::handle),
        "resolve" => run(resolve::handle),
        "rewrite-template" => run(rewrite_template::handle),
        "save-state" => run(save_state::handle),
        "scrub" => run(scrub::handle),
        "strong-ref-scan" => run(strong_ref_scan::handle),
        other => Err(format!("no function is called `{other}`").into()),
    }
}
