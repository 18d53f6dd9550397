//! Measures the first deploy of a REST API with 50 routes, under the limits of API Gateway.

use std::thread::sleep;
use std::time::Duration;

use cdkd_test_support::Options;
use serde_json::json;

use super::week::synthesize;
use crate::bench::app::deploy_seconds;
use crate::bench::{Row, local_aws, model_durations};

/// How long the deploy may take, compared with one through Cloud Control.
const BESIDE_CLOUD_CONTROL: f64 = 0.6;

/// After this pause, API Gateway accepts as many requests at once as it ever does.
const REST: Duration = Duration::from_secs(5);

pub fn measure() -> Result<Vec<Row>, String> {
    let aws = local_aws(&Options::default())?;
    let folder = aws.folder().join("routes");
    synthesize("routes", &folder, &["Direct", "Controlled"])?;
    aws.api().invoke("cdkd-bootstrap", &json!({}))?;
    deploy_seconds(&aws, &folder.join("Role"))?;
    model_durations(&aws, true)?;

    sleep(REST);
    let direct = deploy_seconds(&aws, &folder.join("Direct"))?;
    aws.api().set_service_calls(false)?;
    sleep(REST);
    let controlled = deploy_seconds(&aws, &folder.join("Controlled"))?;

    Ok(vec![
        Row::new("a first REST API with 50 routes", direct, "s"),
        Row::new("  through Cloud Control alone", controlled, "s"),
        Row::new("  compared with that", direct / controlled, "times").below(BESIDE_CLOUD_CONTROL),
    ])
}
