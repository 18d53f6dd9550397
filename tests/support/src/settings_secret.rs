//! A secret as teams keep it: a real password, beside settings whose values also stand elsewhere in the app.

use serde_json::{Value, json};

use crate::{ACCOUNT, Api, Json, REGION, Result};

pub const NAME: &str = "settings";
/// It has characters that JSON, URLs and HTML escape, as most generated passwords do.
pub const PASSWORD: &str = r#"Zq7"the\real<pass&word%/4Xv"#;

/// The settings that have their values from the app.
pub struct Settings {
    pub stack: String,
    /// The name of a resource.
    pub name: String,
    pub parameter: String,
    pub output: String,
}

impl Settings {
    /// Returns what can be known before an app is deployed.
    pub fn initial(stack: &str, parameter: &str) -> Self {
        Self {
            stack: stack.to_owned(),
            name: "lambda".to_owned(),
            parameter: parameter.to_owned(),
            output: "amazonaws.com".to_owned(),
        }
    }

    fn fields(&self) -> Value {
        json!({
            "region": REGION, "account": ACCOUNT, "stack": self.stack, "name": self.name,
            "parameter": self.parameter, "output": self.output, "password": PASSWORD,
        })
    }

    /// Returns a text with a dynamic reference to each field.
    pub fn references() -> String {
        let fields = Self::initial("", "").fields();
        let keys = fields.as_object().into_iter().flat_map(serde_json::Map::keys);
        let references: Vec<String> =
            keys.map(|key| format!("{{{{resolve:secretsmanager:{NAME}:SecretString:{key}::}}}}")).collect();
        references.join(" ")
    }

    pub fn create(&self, api: &Api) -> Result<()> {
        let request = json!({ "Name": NAME, "SecretString": self.fields().to_string() });
        api.json(Json::SecretsManager, "CreateSecret", &request).map(drop)
    }

    /// Gives the secret these settings while `work` runs.
    pub fn apply_during<T>(&self, api: &Api, work: impl FnOnce() -> T) -> Result<T> {
        let put = |value: &Value| {
            api.json(
                Json::SecretsManager,
                "PutSecretValue",
                &json!({ "SecretId": NAME, "SecretString": value }),
            )
        };
        let earlier = api.json(Json::SecretsManager, "GetSecretValue", &json!({ "SecretId": NAME }))?;

        put(&json!(self.fields().to_string()))?;
        let result = work();
        put(&earlier["SecretString"])?;
        Ok(result)
    }
}
