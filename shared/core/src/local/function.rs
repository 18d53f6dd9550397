//! Derives from the properties of an `AWS::Lambda::Function` what `cdkdctl local` needs to run it on the user's
//! machine: its runtime, code, layers or image, and its environment variables. Code is found by matching the function's
//! `S3Key` with the assets of the cloud assembly.
//!
//! [`Values`] has the evaluated properties twice. `properties` has real values, and `NoValue` for each that is not known. `symbolic` has
//! markers in the place of references, which lead to the assets of the code and the layers.
//!
//! Source: AWS Lambda Developer Guide, "Defined runtime environment variables".

use super::app::App;
use super::{Image, Values, Variable, field, items, plain, refuse, unresolved, unsupported, words};
use crate::assembly::manifests::asset_manifest::{FileSource, Packaging};
use crate::error::{Code, Error, Result};
use crate::value::{Node, Text};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    pub package: Package,
    /// The time limit of an invocation.
    pub seconds: u64,
}

/// How the function's code is packaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Package {
    Files {
        runtime: Runtime,
        handler: String,
        code: SourceOfCode,
        layers: Vec<SourceOfCode>,
        /// The layers whose code was not found in the assembly.
        missing_layers: Vec<String>,
    },
    Image {
        image: Image,
        entry_point: Vec<String>,
        command: Vec<String>,
        directory: Option<String>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Runtime {
    Node,
    /// The name of the program for its version, such as `python3.13`.
    Python(String),
    Provided,
}

/// Where code comes from. The paths are relative to the cloud assembly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceOfCode {
    Folder(String),
    Zip(String),
    Inline(String),
}

impl Function {
    /// Returns the `FunctionName`, if it is set and known.
    pub fn declared_name(properties: &Node) -> Option<String> {
        plain(field(properties, "FunctionName"))
    }

    /// Returns the variables that Lambda sets, and then those of the function. `name` is that of the deployed function.
    pub fn environment(properties: &Node, name: &str) -> Vec<Variable> {
        let set_by_lambda = variables_of_lambda(properties, name).into_iter();
        let mut variables: Vec<Variable> = set_by_lambda
            .filter_map(|(variable, value)| Some((variable.to_owned(), Some(Text::plain(value?)))))
            .collect();
        let environment = field(properties, "Environment");
        match field(environment, "Variables") {
            Node::Map(declared) => {
                variables.extend(declared.iter().map(|(name, value)| (name.clone(), value.scalar_text())));
            }

            // `NoValue` marks a value that could not be resolved. That is reported as one unresolved variable.
            Node::Null if *environment != Node::NoValue => {}
            _ => variables.push(("Environment".to_owned(), None)),
        }
        variables
    }

    /// Fails with `InvalidInput` if it cannot run here, and with `UnsupportedAsset` if the assembly lacks its code.
    pub fn new(values: &Values<'_>) -> Result<Self> {
        let properties = &values.properties;
        refuse(properties, &["FileSystemConfigs"])?;
        let seconds = match field(properties, "Timeout") {
            // Lambda's default.
            Node::Null => 3,
            given => {
                plain(given).and_then(|text| text.parse().ok()).ok_or_else(|| unresolved("Timeout", given))?
            }
        };

        let symbolic_code = field(&values.symbolic, "Code");
        let code = field(properties, "Code");
        if *field(code, "ImageUri") != Node::Null {
            let image_config = field(properties, "ImageConfig");
            let package = Package::Image {
                image: Image::from_values(values, field(symbolic_code, "ImageUri"), field(code, "ImageUri"))?,
                entry_point: words(image_config, "EntryPoint")?,
                command: words(image_config, "Command")?,
                directory: plain(field(image_config, "WorkingDirectory")),
            };
            return Ok(Self { package, seconds });
        }

        let required_property = |name: &str| {
            let value = field(properties, name);
            plain(value).ok_or_else(|| unresolved(name, value))
        };
        let runtime = match required_property("Runtime")? {
            name if name.starts_with("nodejs") => Runtime::Node,
            name if name.starts_with("python") => Runtime::Python(name),
            name if name.starts_with("provided") => Runtime::Provided,
            other => return Err(unsupported(&other)),
        };

        let code = match field(code, "ZipFile") {
            Node::Null => code_of_asset(&values.app, symbolic_code),
            inline => plain(inline).map(SourceOfCode::Inline),
        };
        let code = code.ok_or_else(|| {
            Error::new(
                Code::UnsupportedAsset,
                format!(
                    "`{}` cannot run locally, because its code is not in the cloud assembly",
                    values.resource.name
                ),
            )
            .hint("give the function its code with `Code.fromAsset`, or as inline text without tokens")
        })?;

        // A layer whose code is not in the assembly is only listed, by its ARN or in words that can follow "the layer".
        let mut layers = Vec::new();
        let mut missing_layers = Vec::new();
        let symbolic_layers = field(&values.symbolic, "Layers");
        if matches!(symbolic_layers, Node::Unknown(_)) {
            missing_layers.push("that `Layers` names".to_owned());
        }

        for (index, layer) in items(symbolic_layers).iter().enumerate() {
            if let Some(source) = layer_code(&values.app, layer) {
                layers.push(source);
            } else {
                let arn = items(field(properties, "Layers")).get(index).and_then(plain);
                missing_layers.push(arn.unwrap_or_else(|| format!("number {}", index + 1)));
            }
        }
        let package =
            Package::Files { runtime, handler: required_property("Handler")?, code, layers, missing_layers };
        Ok(Self { package, seconds })
    }
}

/// Returns the environment variables that Lambda sets for a function. One whose value is `None` is not set.
fn variables_of_lambda(properties: &Node, name: &str) -> Vec<(&'static str, Option<String>)> {
    let logging_setting = |name: &str| plain(field(field(properties, "LoggingConfig"), name));
    let set_to = |value: &str| Some(value.to_owned());
    let managed_runtime = plain(field(properties, "Runtime")).filter(|name| !name.starts_with("provided"));
    vec![
        ("AWS_EXECUTION_ENV", managed_runtime.map(|runtime| format!("AWS_Lambda_{runtime}"))),
        ("AWS_LAMBDA_FUNCTION_NAME", set_to(name)),
        ("AWS_LAMBDA_FUNCTION_VERSION", set_to("$LATEST")),
        ("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", plain(field(properties, "MemorySize")).or_else(|| set_to("128"))),
        ("AWS_LAMBDA_INITIALIZATION_TYPE", set_to("on-demand")),
        (
            "AWS_LAMBDA_LOG_GROUP_NAME",
            logging_setting("LogGroup").or_else(|| Some(format!("/aws/lambda/{name}"))),
        ),
        ("AWS_LAMBDA_LOG_STREAM_NAME", set_to("local")),
        ("AWS_LAMBDA_LOG_FORMAT", logging_setting("LogFormat")),
        ("AWS_LAMBDA_LOG_LEVEL", logging_setting("ApplicationLogLevel")),
        ("TZ", set_to(":UTC")),
    ]
}

/// Returns the code of the layer for which a symbolic value stands.
fn layer_code(app: &App<'_>, layer: &Node) -> Option<SourceOfCode> {
    let (position, logical_id) = App::resource_of(layer)?;
    let properties = &app.templates.get(position)?.document["Resources"][logical_id]["Properties"];
    code_of_asset(app, &app.evaluate(position, &properties["Content"]))
}

/// Finds the asset that the app publishes under the `S3Key` of a function or a layer.
fn code_of_asset(app: &App<'_>, location: &Node) -> Option<SourceOfCode> {
    let s3_key = field(location, "S3Key").as_plain()?;
    let matching_asset = app.templates.iter().enumerate().find_map(|(position, template)| {
        let redirections = app.assets(position);
        let mut assets = template.manifests.iter().flat_map(|manifest| manifest.files.values());
        assets.find(|asset| {
            asset.destinations.values().any(|destination| redirections.fill(&destination.key) == s3_key)
        })
    })?;
    match &matching_asset.source {
        FileSource::Path { path, packaging: Packaging::Zip } => Some(SourceOfCode::Folder(path.clone())),
        FileSource::Path { path, packaging: Packaging::File } => Some(SourceOfCode::Zip(path.clone())),
        FileSource::Executable(_) => None,
    }
}
