//! A Lambda function as it runs on the user's machine.
//!
//! Source: AWS Lambda Developer Guide, "Defined runtime environment variables".

use serde_json::Value;

use super::{Image, Variable, field, plain, refuse, unresolved, unsupported, words};
use crate::assembly::asset_manifest::{FileSource, Packaging};
use crate::assembly::cross_stack::DeclaredTemplate;
use crate::assembly::resource::DeclaredResource;
use crate::error::{Code, Error, Result};
use crate::value::{Node, Text};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    pub package: Package,
    /// The time limit of an invocation.
    pub seconds: u64,
}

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

/// The paths are those in the assembly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SourceOfCode {
    Folder(String),
    Zip(String),
    Inline(String),
}

impl Function {
    /// Returns the variables that Lambda sets, and then those of the function. `name` is that of the deployed function.
    pub fn environment(properties: &Node, name: &str) -> Vec<Variable> {
        let memory = plain(field(properties, "MemorySize")).unwrap_or_else(|| "128".to_owned());
        let of_lambda = [("NAME", name), ("VERSION", "$LATEST"), ("MEMORY_SIZE", &memory)];
        let mut all: Vec<Variable> = of_lambda
            .map(|(name, value)| (format!("AWS_LAMBDA_FUNCTION_{name}"), Some(Text::plain(value))))
            .into();
        let environment = field(properties, "Environment");
        match field(environment, "Variables") {
            Node::Map(own) => all.extend(own.iter().map(|(name, value)| (name.clone(), value.scalar_text()))),
            Node::Null if *environment != Node::NoValue => {}
            _ => all.push(("Environment".to_owned(), None)),
        }
        all
    }

    /// Fails with `InvalidInput` if it cannot run here, and with `UnsupportedAsset` if the assembly lacks its code.
    pub fn new(resource: &DeclaredResource, properties: &Node) -> Result<Self> {
        refuse(properties, &["FileSystemConfigs"])?;
        let seconds = match field(properties, "Timeout") {
            Node::Null => 3,
            given => plain(given).and_then(|it| it.parse().ok()).ok_or_else(|| unresolved("Timeout"))?,
        };
        let declared = resource.properties();
        if let Some(uri) = declared["Code"].get("ImageUri") {
            let config = field(properties, "ImageConfig");
            let package = Package::Image {
                image: Image::of(uri, field(field(properties, "Code"), "ImageUri"))?,
                entry_point: words(config, "EntryPoint")?,
                command: words(config, "Command")?,
                directory: plain(field(config, "WorkingDirectory")),
            };
            return Ok(Self { package, seconds });
        }
        let required = |name: &str| plain(field(properties, name)).ok_or_else(|| unresolved(name));
        let runtime = match required("Runtime")? {
            name if name.starts_with("nodejs") => Runtime::Node,
            name if name.starts_with("python") => Runtime::Python(name),
            name if name.starts_with("provided") => Runtime::Provided,
            other => return Err(unsupported(&other)),
        };
        let code = match declared["Code"].get("ZipFile") {
            Some(_) => plain(field(field(properties, "Code"), "ZipFile")).map(SourceOfCode::Inline),
            None => asset(resource.template(), &declared["Code"]),
        };
        let code = code.ok_or_else(|| {
            Error::new(
                Code::UnsupportedAsset,
                format!("the code of `{}` is not in the assembly", resource.name),
            )
            .hint("give the function its code as an asset, or as inline text without tokens")
        })?;
        let (mut layers, mut missing_layers) = (Vec::new(), Vec::new());
        for layer in declared["Layers"].as_array().into_iter().flatten() {
            match resource
                .referenced_resource(layer)
                .and_then(|(template, it)| asset(template, &it["Properties"]["Content"]))
            {
                Some(source) => layers.push(source),
                None => missing_layers.push(layer.as_str().map_or_else(|| layer.to_string(), str::to_owned)),
            }
        }
        let package = Package::Files { runtime, handler: required("Handler")?, code, layers, missing_layers };
        Ok(Self { package, seconds })
    }
}

/// Finds the asset that is published under the `S3Key` of a function or a layer.
fn asset(template: &DeclaredTemplate, place: &Value) -> Option<SourceOfCode> {
    let mut assets = template.manifests.iter().flat_map(|manifest| manifest.files.values());
    match &assets.find(|asset| asset.destinations.values().any(|to| place["S3Key"] == to.key))?.source {
        FileSource::Path { path, packaging: Packaging::Zip } => Some(SourceOfCode::Folder(path.clone())),
        FileSource::Path { path, packaging: Packaging::File } => Some(SourceOfCode::Zip(path.clone())),
        FileSource::Executable(_) => None,
    }
}
