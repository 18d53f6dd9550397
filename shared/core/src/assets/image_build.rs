//! This module translates the build of an image, as the asset manifest describes it, for the image builder: the CodeBuild
//! project of the installation, which runs `docker buildx build`.
//!
//! A build that needs something of the developer's machine, such as a file with a secret or an SSH key, is refused. A cache on that
//! machine is only ignored, because a cache never changes the image.

use indexmap::IndexMap;
use serde_json::{Value, json};

use super::images::Image;
use crate::assembly::manifests::asset_manifest::{ImageBuild, ImageCache};
use crate::digest::Digest;
use crate::error::{Code, Error, Result};
use crate::secrets::dynamic_reference::{Service, find_all};
use crate::secrets::reference::Reference;

/// The names of all build secrets begin like this. The image builder may read no others, because every `Dockerfile` of an
/// app could ask for them.
pub(crate) const SECRET_PREFIX: &str = "cdkd-build/";

/// The kind of caches that the image builder can use. Its role may not write to buckets of an app.
const USABLE_CACHE_KIND: &str = "registry";

/// The input of a build.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuildInput {
    /// The arguments of `docker buildx build`.
    pub arguments: Vec<String>,
    /// Each pair has the name of an environment variable, and the secret with which CodeBuild fills it, in the form
    /// `secret-id:json-key:version-stage:version-id`.
    pub secrets: Vec<(String, String)>,
    /// Whether the build runs on an ARM processor.
    pub is_arm: bool,
}

/// Returns what the image builder needs to build and push an image.
///
/// `image_uri` is the full name of the image with its registry. `cache_repository` is the full name of the repository that
/// caches layers, unless the app names its own cache.
///
/// Fails with `UnsupportedAsset` if the build needs something that only the developer's machine has.
pub fn build_input(
    image: &Image,
    build: &ImageBuild,
    image_uri: &str,
    cache_repository: &str,
) -> Result<BuildInput> {
    let mut command = BuildCommand {
        title: &image.title,
        arguments: ["--push", "--provenance=false", "--progress=plain", "--tag", image_uri]
            .map(str::to_owned)
            .into(),
        secrets: Vec::new(),
        errors: Vec::new(),
    };
    command.refuse_ssh(build);
    command.add_plain_options(build);
    command.add_contexts(build);
    command.refuse_other_outputs(build);
    command.add_secrets(build);

    let BuildCommand { mut arguments, secrets, errors, .. } = command;
    Error::all(errors)?;
    arguments.extend(cache_arguments(image, build, cache_repository));
    arguments.push(".".to_owned());

    // Several platforms are built on the processor of the first one.
    let is_arm = build.platform.as_deref().is_some_and(|platform| platform.starts_with("linux/arm"));
    Ok(BuildInput { arguments, secrets, is_arm })
}

/// Collects the arguments and secrets of a build, and all reasons to refuse it.
struct BuildCommand<'a> {
    /// The name of the image for messages.
    title: &'a str,
    arguments: Vec<String>,
    secrets: Vec<(String, String)>,
    errors: Vec<Error>,
}

impl BuildCommand<'_> {
    fn refuse_ssh(&mut self, build: &ImageBuild) {
        if build.ssh.is_some() {
            self.refuse(
                "it needs the SSH agent of the machine that publishes it (`buildSsh`)",
                "let the Dockerfile log in with a build secret instead",
            );
        }
    }

    /// Adds the options that are passed on as the app has them.
    fn add_plain_options(&mut self, build: &ImageBuild) {
        for (name, value) in [
            ("--file", &build.file),
            ("--target", &build.target),
            ("--platform", &build.platform),
            ("--network", &build.network),
        ] {
            if let Some(value) = value {
                self.add_option(name, value);
            }
        }
        for (name, value) in &build.args {
            self.add_option("--build-arg", &format!("{name}={value}"));
        }
    }

    /// Adds the build contexts that are URLs, and refuses those that are local folders.
    fn add_contexts(&mut self, build: &ImageBuild) {
        for (name, context_location) in &build.contexts {
            if context_location.contains("://") {
                self.add_option("--build-context", &format!("{name}={context_location}"));
            } else {
                self.refuse(
                    &format!(
                        "its build context `{name}` is a folder of the machine that synthesized the app, and \
                         cdkd builds images in CodeBuild"
                    ),
                    "copy the files into the folder of the Dockerfile, or name an image or a repository as the context",
                );
            }
        }
    }

    /// Refuses each output that is not an image. The others are not passed on, because the build always has `--push`.
    fn refuse_other_outputs(&mut self, build: &ImageBuild) {
        for output in &build.outputs {
            if !["type=docker", "type=image", "type=registry"].contains(&output.as_str()) {
                self.refuse(
                    &format!(
                        "the output `{output}` is not an image in a registry, and cdkd builds nothing else"
                    ),
                    "remove `outputs` from the asset",
                );
            }
        }
    }

    /// Passes each build secret in an environment variable that CodeBuild fills, and refuses those that CodeBuild cannot read.
    fn add_secrets(&mut self, build: &ImageBuild) {
        for (id, value) in &build.secrets {
            let Some(codebuild_secret) = secret_for_codebuild(value) else {
                self.refuse(
                    &format!("cdkd builds images in CodeBuild, which cannot read its build secret `{id}`"),
                    "put the secret into Secrets Manager under a name that begins with `cdkd-build/`, and \
                     refer to it with `{{resolve:secretsmanager:cdkd-build/…}}`",
                );
                continue;
            };
            let variable = format!("CDKD_SECRET_{}", self.secrets.len());
            self.add_option("--secret", &format!("id={id},env={variable}"));
            self.secrets.push((variable, codebuild_secret));
        }
    }

    fn add_option(&mut self, name: &str, value: &str) {
        self.arguments.extend([name.to_owned(), value.to_owned()]);
    }

    fn refuse(&mut self, reason: &str, hint: &str) {
        let message = format!("the image `{}` cannot be built: {reason}", self.title);
        self.errors.push(Error::new(Code::UnsupportedAsset, message).hint(hint).detail("asset", self.title));
    }
}

/// Returns the arguments about caches. Unless the app names its own, the build reads and writes one image in the cache
/// `repository`. The tag of that image is a hash of the asset's title, target and platform, and not of its content. So
/// a new version with the same title reuses the layers of the one before.
///
/// `cache_from` and `cache_to` each replace the default for their own direction. They do so even if the image builder
/// cannot use their kind of cache, so the build then has no cache in that direction.
fn cache_arguments(image: &Image, build: &ImageBuild, repository: &str) -> Vec<String> {
    if build.cache_disabled {
        return vec!["--no-cache".to_owned()];
    }

    let asset_identity: Value = json!([image.title, build.target, build.platform]);
    let cache_uri = format!("{repository}:{}", Digest::compute(asset_identity.to_string().as_bytes()));
    let default_cache_from = [registry_cache(&cache_uri, &[])];
    // ECR stores a cache only in the form of an image.
    let default_cache_to = registry_cache(
        &cache_uri,
        &[("mode", "max"), ("image-manifest", "true"), ("oci-mediatypes", "true"), ("ignore-error", "true")],
    );

    let sources =
        if build.cache_from.is_empty() { default_cache_from.as_slice() } else { build.cache_from.as_slice() };
    let mut arguments = Vec::new();
    for source in sources {
        add_cache_option(&mut arguments, "--cache-from", source);
    }
    add_cache_option(&mut arguments, "--cache-to", build.cache_to.as_ref().unwrap_or(&default_cache_to));
    arguments
}

fn registry_cache(reference: &str, parameters: &[(&str, &str)]) -> ImageCache {
    let mut params = IndexMap::from([("ref".to_owned(), reference.to_owned())]);
    for (name, value) in parameters {
        params.insert((*name).to_owned(), (*value).to_owned());
    }
    ImageCache { kind: "registry".to_owned(), params }
}

/// Adds an option such as `--cache-from type=registry,ref=…`, unless the image builder cannot use that kind of cache.
fn add_cache_option(arguments: &mut Vec<String>, option: &str, cache: &ImageCache) {
    if cache.kind != USABLE_CACHE_KIND {
        return;
    }

    let mut fields = vec![format!("type={}", cache.kind)];
    for (name, value) in &cache.params {
        fields.push(format!("{name}={value}"));
    }
    arguments.push(option.to_owned());
    arguments.push(fields.join(","));
}

/// Returns a build secret in the form of CodeBuild, or `None` if it is no reference to a secret that the image builder may
/// read.
///
/// For example, `{{resolve:secretsmanager:cdkd-build/npm:SecretString:token}}` becomes `cdkd-build/npm:token`.
fn secret_for_codebuild(value: &str) -> Option<String> {
    let dynamic_references = find_all(value);
    let [reference] = dynamic_references.as_slice() else { return None };
    if reference.text != value || reference.service != Service::SecretsManager {
        return None;
    }
    let Reference::SecretsManager { id, key, stage, version } =
        Reference::parse(reference.service, reference.reference).ok()?
    else {
        return None;
    };

    // The id is the name or the ARN of the secret.
    let secret_name = id.split_once(":secret:").map_or(id, |(_, secret_name)| secret_name);
    if !secret_name.starts_with(SECRET_PREFIX) {
        return None;
    }
    let fields = [key, stage, version].map(Option::unwrap_or_default).join(":");
    Some(format!("{id}:{fields}").trim_end_matches(':').to_owned())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::assembly::manifests::asset_manifest::{AssetManifest, ImageSource};
    use crate::assets::images::ImageName;

    fn input(source: &Value) -> Result<BuildInput> {
        let mut source = source.clone();
        source["directory"] = json!("image");
        let document =
            json!({"version": "55.0.0", "dockerImages": {"i": {"source": source, "destinations": {}}}});
        let manifest = AssetManifest::parse(document.to_string().as_bytes(), "S.assets.json").unwrap();
        let image = Image {
            id: "i".into(),
            title: "Api/Image".into(),
            source: manifest.images["i"].source.clone(),
            region: "eu-west-1".parse().unwrap(),
            name: ImageName { repository: "r".into(), tag: "t".into() },
            other_names: BTreeSet::new(),
            role_account: None,
            is_copy: false,
        };
        let ImageSource::Build(build) = &image.source else { panic!() };
        build_input(&image, build, "registry/r:t", "registry/cache")
    }

    #[test]
    fn every_field_of_a_build_becomes_an_argument() {
        let built = input(&json!({
            "dockerFile": "Dockerfile.api", "dockerBuildTarget": "app", "platform": "linux/arm64", "networkMode": "host",
            "dockerBuildArgs": {"A": "1", "B": "two words"}, "dockerBuildContexts": {"base": "docker-image://alpine"},
            "dockerOutputs": ["type=docker"], "cacheDisabled": true,
            "dockerBuildSecrets": {"npm": "{{resolve:secretsmanager:cdkd-build/npm:SecretString:token}}"},
        }))
        .unwrap();
        let expected = [
            "--push",
            "--provenance=false",
            "--progress=plain",
            "--tag",
            "registry/r:t",
            "--file",
            "Dockerfile.api",
            "--target",
            "app",
            "--platform",
            "linux/arm64",
            "--network",
            "host",
            "--build-arg",
            "A=1",
            "--build-arg",
            "B=two words",
            "--build-context",
            "base=docker-image://alpine",
            "--secret",
            "id=npm,env=CDKD_SECRET_0",
            "--no-cache",
            ".",
        ];
        assert_eq!(built.arguments, expected);
        assert_eq!(built.secrets, [("CDKD_SECRET_0".to_owned(), "cdkd-build/npm:token".to_owned())]);
        assert!(built.is_arm && !input(&json!({})).unwrap().is_arm);
    }

    #[test]
    fn layers_are_cached_unless_the_app_says_otherwise() {
        let caches = |source: Value| {
            let arguments = input(&source).unwrap().arguments;
            arguments
                .windows(2)
                .filter(|pair| pair[0].starts_with("--cache"))
                .map(|pair| pair[1].clone())
                .collect::<Vec<_>>()
        };
        let own = caches(json!({}));
        assert!(own[0].starts_with("type=registry,ref=registry/cache:") && own.len() == 2, "{own:?}");
        assert_eq!(
            own[1],
            format!("{},mode=max,image-manifest=true,oci-mediatypes=true,ignore-error=true", own[0])
        );
        // Another version of the Dockerfile has the same cache, and another target does not.
        assert_eq!(caches(json!({"dockerBuildArgs": {"A": "2"}})), own);
        assert_ne!(caches(json!({"dockerBuildTarget": "test"})), own);

        let given = json!({
            "cacheFrom": [{"type": "registry", "params": {"ref": "theirs"}}, {"type": "local", "params": {"src": "/tmp"}}],
            "cacheTo": {"type": "gha"},
        });
        assert_eq!(caches(given), ["type=registry,ref=theirs"]);
    }

    #[test]
    fn what_only_the_developers_machine_has_is_refused_by_name() {
        let secret = |value: &str| json!({"dockerBuildSecrets": {"npm": value}});
        let table = [
            (json!({"dockerBuildSsh": "default"}), "the SSH agent"),
            (json!({"dockerBuildContexts": {"shared": "/home/me/shared"}}), "build context `shared`"),
            (json!({"dockerOutputs": ["type=local,dest=out"]}), "output `type=local,dest=out`"),
            (secret("src=/home/me/.npmrc"), "build secret `npm`"),
            (secret("{{resolve:ssm-secure:cdkd-build/npm}}"), "build secret `npm`"),
            (secret("{{resolve:secretsmanager:production/db}}"), "build secret `npm`"),
            (
                secret("{{resolve:secretsmanager:arn:aws:secretsmanager:eu-west-1:1:secret:db}}"),
                "build secret `npm`",
            ),
        ];
        for (source, named) in table {
            let error = input(&source).unwrap_err();
            assert_eq!(error.code(), Code::UnsupportedAsset);
            assert!(error.message().contains(named), "{error}");
        }
    }
}
