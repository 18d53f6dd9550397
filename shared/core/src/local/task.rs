//! Derives from an `AWS::ECS::TaskDefinition` what `cdkdctl local` needs to run its containers on the user's machine:
//! their images, commands, environments and start order. Settings that work only in ECS are refused.
//!
//! [`Values`] has the evaluated properties of the task definition. In them, `Node::Null` is a property that is not set,
//! and `Node::NoValue` is one whose value is not known. `Values::symbolic` has the same properties, evaluated from the
//! templates alone. They lead to the current asset of an image.
//!
//! Source: Amazon ECS Developer Guide, "Task definition parameters".

use std::collections::BTreeSet;

use super::{Image, Values, Variable, argument_list, field, items, plain, refuse_if_set, unsupported};
use crate::error::{Code, Error, Result};
use crate::value::{Node, Piece, Secret, Text};

/// The settings of a container that need ECS, or would not mean the same here.
const UNSUPPORTED_SETTINGS: &[&str] = &[
    "EnvironmentFiles",
    "FirelensConfiguration",
    "Links",
    "Privileged",
    "ResourceRequirements",
    "VolumesFrom",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// The containers in start order: each comes after the containers that it depends on.
    pub containers: Vec<Container>,
    /// The position of the first container whose end no other awaits. All later ones join its network, so that they
    /// reach each other at `localhost`, as in ECS.
    pub network_owner: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Container {
    pub name: String,
    pub image: Image,
    pub entry_point: Vec<String>,
    pub command: Vec<String>,
    pub directory: Option<String>,
    pub user: Option<String>,
    pub environment: Vec<Variable>,
    pub ports: Vec<u16>,
    /// The volumes of the task by their names, each with its path in the container and whether it is read-only.
    pub mounts: Vec<(String, String, bool)>,
    pub is_root_read_only: bool,
    /// Whether the task ends when this container exits (`Essential`).
    pub is_essential: bool,
    /// The names of the containers for which this container waits, each with the state that it has to reach.
    pub depends_on: Vec<(String, Condition)>,
    pub health_check: Option<HealthCheck>,
}

/// The state of another container for which a container waits (`DependsOn`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString)]
#[strum(serialize_all = "UPPERCASE")]
pub enum Condition {
    Start,
    /// The container has exited, with any status.
    Complete,
    /// The container has exited with status 0.
    Success,
    Healthy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthCheck {
    pub command: Vec<String>,
    /// The seconds after which ECS would consider the container unhealthy.
    pub unhealthy_after_seconds: u64,
}

impl Task {
    /// Returns the environment of the container with this name. Without a name, it takes the first essential container.
    /// Unlike `new`, this does not refuse the settings that need ECS.
    ///
    /// Fails with `InvalidInput` if there is no such container.
    pub fn environment(properties: &Node, name: Option<&str>) -> Result<Vec<Variable>> {
        let definitions = items(field(properties, "ContainerDefinitions"));
        let selected = match name {
            Some(name) => definitions.iter().find(|container| name_of(container) == name),
            None => definitions.iter().find(|container| is_essential(container)),
        };
        selected.map(container_environment).ok_or_else(|| {
            let names: Vec<&str> = definitions.iter().map(name_of).collect();
            Error::new(
                Code::InvalidInput,
                format!("the task definition has no container `{}`", name.unwrap_or_default()),
            )
            .hint(format!("name one of its containers: {}", names.join(", ")))
        })
    }

    /// Reads the containers of a task definition, and sorts them into their start order.
    ///
    /// Fails with `InvalidInput` if the task cannot run locally, for example because it has an EFS volume.
    pub fn new(values: &Values<'_>) -> Result<Self> {
        refuse_external_volumes(&values.properties)?;

        let mut unsorted = Vec::new();
        for definition in items(field(&values.properties, "ContainerDefinitions")) {
            unsorted.push(read_container(values, definition)?);
        }
        let mut containers = in_start_order(unsorted)?;

        if !containers.iter().any(|container| container.is_essential) {
            return Err(Error::new(
                Code::InvalidInput,
                format!("`{}` has no essential container", values.resource.name),
            ));
        }

        let network_owner = containers.iter().position(|it| !is_awaited_to_end(it, &containers)).unwrap_or(0);
        let owner_started = (containers[network_owner].name.clone(), Condition::Start);
        for container in &mut containers[network_owner + 1..] {
            if !container.depends_on.iter().any(|(name, _)| *name == owner_started.0) {
                container.depends_on.push(owner_started.clone());
            }
        }
        Ok(Self { containers, network_owner })
    }

    pub fn ports(&self) -> BTreeSet<u16> {
        self.containers.iter().flat_map(|container| &container.ports).copied().collect()
    }
}

fn is_awaited_to_end(container: &Container, all: &[Container]) -> bool {
    let mut conditions = all.iter().flat_map(|other| &other.depends_on);
    conditions.any(|(name, condition)| {
        *name == container.name && matches!(condition, Condition::Complete | Condition::Success)
    })
}

/// Refuses volumes whose data lives outside the task, such as a folder of the host or an EFS file system.
fn refuse_external_volumes(properties: &Node) -> Result<()> {
    for volume in items(field(properties, "Volumes")) {
        let Node::Map(settings) = volume else { continue };

        for (name, value) in settings {
            let is_external = match name.as_str() {
                "Name" => false,
                // A `Host` without a `SourcePath` is an empty folder that lives only as long as the task.
                "Host" => *field(value, "SourcePath") != Node::Null,
                // Any other setting counts as external if it is an object (`EFSVolumeConfiguration`), is unknown, or is
                // true (`ConfiguredAtLaunch`).
                _ => matches!(value, Node::Map(_) | Node::NoValue) || is_true(value),
            };

            if is_external {
                return Err(unsupported(name));
            }
        }
    }
    Ok(())
}

/// Sorts the containers so that each comes after those that it depends on.
fn in_start_order(mut unsorted: Vec<Container>) -> Result<Vec<Container>> {
    let mut containers = Vec::<Container>::new();
    while !unsorted.is_empty() {
        let Some(next) = unsorted.iter().position(|container| can_start_after(container, &containers)) else {
            let message =
                format!("the container `{}` waits for a condition that can never be met", unsorted[0].name);
            return Err(Error::new(Code::InvalidInput, message).hint(
                "check the container's `DependsOn` for a cycle, an unknown container, or `HEALTHY` \
                 without a health check",
            ));
        };
        containers.push(unsorted.remove(next));
    }
    Ok(containers)
}

/// Whether the containers in `started` can meet all conditions for which `container` waits.
fn can_start_after(container: &Container, started: &[Container]) -> bool {
    container.depends_on.iter().all(|(name, condition)| {
        started.iter().any(|dependency| dependency.name == *name && can_reach(dependency, *condition))
    })
}

/// Whether a container can ever meet a condition. Only one with a health check becomes healthy.
fn can_reach(container: &Container, condition: Condition) -> bool {
    condition != Condition::Healthy || container.health_check.is_some()
}

fn name_of(node: &Node) -> &str {
    field(node, "Name").as_plain().unwrap_or_default()
}

/// A container is essential unless it says otherwise.
fn is_essential(container: &Node) -> bool {
    !plain(field(container, "Essential")).is_some_and(|value| value.eq_ignore_ascii_case("false"))
}

fn is_true(value: &Node) -> bool {
    plain(value).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Reads one item of `ContainerDefinitions`.
fn read_container(values: &Values<'_>, definition: &Node) -> Result<Container> {
    refuse_if_set(definition, UNSUPPORTED_SETTINGS)?;

    let name = name_of(definition);
    // The symbolic form of the same container leads to the current asset of its image.
    let symbolic_definitions = items(field(&values.symbolic, "ContainerDefinitions"));
    let symbolic_definition =
        symbolic_definitions.iter().find(|symbolic| name_of(symbolic) == name).unwrap_or(&Node::Null);

    Ok(Container {
        name: name.to_owned(),
        image: Image::from_values(values, field(symbolic_definition, "Image"), field(definition, "Image"))?,
        entry_point: argument_list(definition, "EntryPoint")?,
        command: argument_list(definition, "Command")?,
        directory: plain(field(definition, "WorkingDirectory")),
        user: plain(field(definition, "User")),
        environment: container_environment(definition),
        ports: items(field(definition, "PortMappings")).iter().filter_map(read_port).collect(),
        mounts: items(field(definition, "MountPoints")).iter().filter_map(read_mount).collect(),
        is_root_read_only: is_true(field(definition, "ReadonlyRootFilesystem")),
        is_essential: is_essential(definition),
        depends_on: items(field(definition, "DependsOn")).iter().filter_map(read_dependency).collect(),
        health_check: read_health_check(field(definition, "HealthCheck"))?,
    })
}

fn read_port(mapping: &Node) -> Option<u16> {
    plain(field(mapping, "ContainerPort"))?.parse().ok()
}

fn read_mount(mount: &Node) -> Option<(String, String, bool)> {
    let volume = plain(field(mount, "SourceVolume"))?;
    let container_path = plain(field(mount, "ContainerPath"))?;
    let is_read_only = is_true(field(mount, "ReadOnly"));
    Some((volume, container_path, is_read_only))
}

fn read_dependency(dependency: &Node) -> Option<(String, Condition)> {
    let container_name = plain(field(dependency, "ContainerName"))?;
    let condition = plain(field(dependency, "Condition"))?.parse().ok()?;
    Some((container_name, condition))
}

/// Reads the `HealthCheck` of a container, with the defaults of ECS. Returns `None` if it has no command.
fn read_health_check(node: &Node) -> Result<Option<HealthCheck>> {
    let command = match argument_list(node, "Command")?.split_first() {
        Some((kind, arguments)) if kind == "CMD-SHELL" => {
            vec!["sh".to_owned(), "-c".to_owned(), arguments.join(" ")]
        }
        Some((kind, arguments)) if kind == "CMD" => arguments.to_vec(),
        _ => return Ok(None),
    };

    let start_period = read_number(node, "StartPeriod").unwrap_or(0);
    let retries = read_number(node, "Retries").unwrap_or(3);
    let interval = read_number(node, "Interval").unwrap_or(30);
    Ok(Some(HealthCheck { command, unhealthy_after_seconds: start_period + retries * interval }))
}

fn read_number(node: &Node, name: &str) -> Option<u64> {
    plain(field(node, name))?.parse().ok()
}

/// Returns the variables and secrets of a container. If a whole list is not known, neither are the names in it. It then
/// becomes one unresolved variable with the name of the property, `Environment` or `Secrets`.
fn container_environment(container: &Node) -> Vec<Variable> {
    let mut variables = Vec::new();
    for (property_name, is_secret) in [("Environment", false), ("Secrets", true)] {
        let entries = field(container, property_name);
        if *entries == Node::NoValue {
            variables.push((property_name.to_owned(), None));
        }
        for item in items(entries) {
            let value = if is_secret {
                plain(field(item, "ValueFrom")).map(|source| secret_reference(&source))
            } else {
                field(item, "Value").scalar_text()
            };
            variables.push((name_of(item).to_owned(), value));
        }
    }
    variables
}

/// Turns the `ValueFrom` of a container's secret into a dynamic reference.
///
/// `ValueFrom` is either the ARN of a Secrets Manager secret, or the name or ARN of an SSM parameter. The ARN of a
/// secret may be followed by a JSON key, a version stage and a version id, as in the first example:
///
/// ```text
/// arn:…:secret:db-a1b2c3:password::   {{resolve:secretsmanager:arn:…:secret:db-a1b2c3:SecretString:password::}}
/// /app/token                          {{resolve:ssm-secure:/app/token}}
/// ```
fn secret_reference(value_from: &str) -> Text {
    // The ARN of a secret has seven parts. The eighth part has the key, the stage and the version.
    let parts: Vec<&str> = value_from.splitn(8, ':').collect();
    let reference_body = match parts.as_slice() {
        ["arn", _, "secretsmanager", _, _, _, _, key_stage_and_version] => {
            format!("secretsmanager:{}:SecretString:{key_stage_and_version}", parts[..7].join(":"))
        }
        ["arn", _, "secretsmanager", ..] => format!("secretsmanager:{value_from}"),
        _ => format!("ssm-secure:{value_from}"),
    };

    let mut text = Text::default();
    text.push(Piece::Secret(Secret::own(format!("{{{{resolve:{reference_body}}}}}"))));
    text
}
