//! Derives from the properties of an `AWS::Lambda::Function` what `cdkdctl local` needs to run it on the user's
//! machine: its runtime, code, layers or image, and its environment variables. Code is found by matching the function's
//! `S3Key` with the assets of the cloud assembly.
//!
//! [`Values`] has the evaluated properties twice. `properties` has real values, and `NoValue` for each that is not known. `symbolic` has
//! markers in the place of references, which lead to the assets of the code and the layers.
//!
//! `field` returns `Node::Null` for a property that is not set. So `Null` means absent, and `NoValue` means unknown.
//!
//! Source: AWS Lambda Developer Guide, "Defined runtime environment variables".

use super::app::App;
use super::{
    Image, Values, Variable, argument_list, field, items, plain, refuse_if_set, unresolved, unsupported,
};
use crate::assembly::manifests::asset_manifest::{FileAsset, FileSource, Packaging};
use crate::error::{Code, Error, Result};
use crate::value::{Node, Text};

/// Lambda's default for `Timeout`.
const DEFAULT_TIMEOUT_SECONDS: u64 = 3;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    pub package: Package,
    /// The time limit of an invocation.
    pub timeout_seconds: u64,
}

/// How the function's code is packaged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Package {
    Files {
        runtime: Runtime,
        handler: String,
        code: SourceOfCode,
        layers: Vec<SourceOfCode>,
        /// The layers whose code was not found in the assembly. Each is an ARN, or words such as "number 2".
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
    /// An OS-only runtime, such as `provided.al2023`.
    Provided,
}

/// Where code comes from. The paths are relative to the cloud assembly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceOfCode {
    Folder(String),
    Zip(String),
    /// The source text from the property `ZipFile`.
    Inline(String),
}

impl Function {
    /// Returns the `FunctionName`, if it is set and known.
    pub fn declared_name(properties: &Node) -> Option<String> {
        plain(field(properties, "FunctionName"))
    }

    /// Returns the variables that Lambda sets, followed by the variables that the function declares. `name` is the name
    /// of the deployed function.
    pub fn environment(properties: &Node, name: &str) -> Vec<Variable> {
        let mut variables: Vec<Variable> = Vec::new();
        for (variable, value) in variables_of_lambda(properties, name) {
            if let Some(value) = value {
                variables.push((variable.to_owned(), Some(Text::plain(value))));
            }
        }

        let environment = field(properties, "Environment");
        // `field` also returns `Null` for a field of an unknown value, so that case has to be told apart.
        let is_environment_known = *environment != Node::NoValue;
        match field(environment, "Variables") {
            Node::Map(declared) => {
                variables.extend(declared.iter().map(|(name, value)| (name.clone(), value.scalar_text())));
            }
            // The function declares no variables.
            Node::Null if is_environment_known => {}
            // `Environment` or its `Variables` are not known. That is reported as one unresolved variable.
            _ => variables.push(("Environment".to_owned(), None)),
        }
        variables
    }

    /// Reads how the function is run.
    ///
    /// Fails with `InvalidInput` if the function cannot run locally, as with an EFS file system or a Java runtime.
    /// Fails with `UnsupportedAsset` if the assembly lacks its code.
    pub fn new(values: &Values<'_>) -> Result<Self> {
        let properties = &values.properties;
        refuse_if_set(properties, &["FileSystemConfigs"])?;
        let seconds = timeout_seconds(properties)?;

        let is_image = *field(field(properties, "Code"), "ImageUri") != Node::Null;
        let package = if is_image { image_package(values)? } else { files_package(values)? };
        Ok(Self { package, timeout_seconds: seconds })
    }
}

fn timeout_seconds(properties: &Node) -> Result<u64> {
    let timeout = field(properties, "Timeout");
    if *timeout == Node::Null {
        return Ok(DEFAULT_TIMEOUT_SECONDS);
    }
    plain(timeout).and_then(|text| text.parse().ok()).ok_or_else(|| unresolved("Timeout", timeout))
}

/// Reads a function that is packaged as a container image.
fn image_package(values: &Values<'_>) -> Result<Package> {
    let symbolic_uri = field(field(&values.symbolic, "Code"), "ImageUri");
    let resolved_uri = field(field(&values.properties, "Code"), "ImageUri");
    let image_config = field(&values.properties, "ImageConfig");
    Ok(Package::Image {
        image: Image::from_values(values, symbolic_uri, resolved_uri)?,
        entry_point: argument_list(image_config, "EntryPoint")?,
        command: argument_list(image_config, "Command")?,
        directory: plain(field(image_config, "WorkingDirectory")),
    })
}

/// Reads a function that has a zip file or inline code.
fn files_package(values: &Values<'_>) -> Result<Package> {
    let runtime = match required_property(&values.properties, "Runtime")? {
        name if name.starts_with("nodejs") => Runtime::Node,
        name if name.starts_with("python") => Runtime::Python(name),
        name if name.starts_with("provided") => Runtime::Provided,
        other => return Err(unsupported(&other)),
    };
    let code = function_code(values)?;
    let layers = find_layers(values);
    let handler = required_property(&values.properties, "Handler")?;
    Ok(Package::Files { runtime, handler, code, layers: layers.found, missing_layers: layers.missing })
}

fn required_property(properties: &Node, name: &str) -> Result<String> {
    let value = field(properties, name);
    plain(value).ok_or_else(|| unresolved(name, value))
}

/// Returns the inline code of the function, or else its asset.
fn function_code(values: &Values<'_>) -> Result<SourceOfCode> {
    let code = match field(field(&values.properties, "Code"), "ZipFile") {
        Node::Null => code_of_asset(&values.app, field(&values.symbolic, "Code")),
        inline => plain(inline).map(SourceOfCode::Inline),
    };
    code.ok_or_else(|| {
        let message = format!(
            "`{}` cannot run locally, because its code is not in the cloud assembly",
            values.resource.name
        );
        Error::new(Code::UnsupportedAsset, message)
            .hint("give the function its code with `Code.fromAsset`, or as inline text without tokens")
    })
}

/// The layers of a function, by whether the cloud assembly has their code.
#[derive(Default)]
struct Layers {
    found: Vec<SourceOfCode>,
    /// Each is an ARN, or words that can follow "the layer" in a message, such as "number 2".
    missing: Vec<String>,
}

/// Finds the code of each layer. A layer that the app does not build, such as a public one that is given by its ARN, is
/// missing.
fn find_layers(values: &Values<'_>) -> Layers {
    let symbolic_layers = field(&values.symbolic, "Layers");
    let arns = items(field(&values.properties, "Layers"));

    let mut layers = Layers::default();
    if matches!(symbolic_layers, Node::Unknown(_)) {
        // The whole list is unknown, so the message can only say "the layer that `Layers` names".
        layers.missing.push("that `Layers` names".to_owned());
    }
    for (index, layer) in items(symbolic_layers).iter().enumerate() {
        if let Some(source) = layer_code(&values.app, layer) {
            layers.found.push(source);
        } else {
            let arn = arns.get(index).and_then(plain);
            layers.missing.push(arn.unwrap_or_else(|| format!("number {}", index + 1)));
        }
    }
    layers
}

/// Returns the environment variables that Lambda sets for a function. One whose value is `None` is not set.
fn variables_of_lambda(properties: &Node, name: &str) -> Vec<(&'static str, Option<String>)> {
    let managed_runtime =
        plain(field(properties, "Runtime")).filter(|runtime| !runtime.starts_with("provided"));
    let memory_size = plain(field(properties, "MemorySize")).unwrap_or_else(|| "128".to_owned());
    let logging = field(properties, "LoggingConfig");
    let log_group = plain(field(logging, "LogGroup")).unwrap_or_else(|| format!("/aws/lambda/{name}"));
    vec![
        ("AWS_EXECUTION_ENV", managed_runtime.map(|runtime| format!("AWS_Lambda_{runtime}"))),
        ("AWS_LAMBDA_FUNCTION_NAME", Some(name.to_owned())),
        ("AWS_LAMBDA_FUNCTION_VERSION", Some("$LATEST".to_owned())),
        ("AWS_LAMBDA_FUNCTION_MEMORY_SIZE", Some(memory_size)),
        ("AWS_LAMBDA_INITIALIZATION_TYPE", Some("on-demand".to_owned())),
        ("AWS_LAMBDA_LOG_GROUP_NAME", Some(log_group)),
        ("AWS_LAMBDA_LOG_STREAM_NAME", Some("local".to_owned())),
        ("AWS_LAMBDA_LOG_FORMAT", plain(field(logging, "LogFormat"))),
        ("AWS_LAMBDA_LOG_LEVEL", plain(field(logging, "ApplicationLogLevel"))),
        ("TZ", Some(":UTC".to_owned())),
    ]
}

/// Returns the code of a layer of the app. `layer` is an item of the symbolic `Layers`. Returns `None` unless the item
/// is the marker of a resource whose `Content` is an asset.
fn layer_code(app: &App<'_>, layer: &Node) -> Option<SourceOfCode> {
    let (position, logical_id) = App::resource_of_marker(layer)?;
    let properties = &app.templates.get(position)?.document["Resources"][logical_id]["Properties"];
    code_of_asset(app, &app.evaluate(position, &properties["Content"]))
}

/// Returns the code that the app publishes under the `S3Key` of a function or a layer.
fn code_of_asset(app: &App<'_>, location: &Node) -> Option<SourceOfCode> {
    let s3_key = field(location, "S3Key").as_plain()?;
    // `Packaging` says what publishing does: `Zip` packs a folder, and `File` uploads a file that is already a zip.
    match &find_file_asset(app, s3_key)?.source {
        FileSource::Path { path, packaging: Packaging::Zip, .. } => Some(SourceOfCode::Folder(path.clone())),
        FileSource::Path { path, packaging: Packaging::File, .. } => Some(SourceOfCode::Zip(path.clone())),
        FileSource::Executable(_) => None,
    }
}

/// Returns the asset that any stack of the app publishes under `s3_key`.
fn find_file_asset<'a>(app: &App<'a>, s3_key: &str) -> Option<&'a FileAsset> {
    for (position, template) in app.templates.iter().enumerate() {
        let redirections = app.assets(position);
        for asset in template.manifests.iter().flat_map(|manifest| manifest.files.values()) {
            // A key in a manifest may have placeholders, such as `${AWS::AccountId}`.
            let mut destinations = asset.destinations.values();
            if destinations.any(|destination| redirections.fill_placeholders(&destination.key) == s3_key) {
                return Some(asset);
            }
        }
    }
    None
}
