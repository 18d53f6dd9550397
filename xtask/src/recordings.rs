//! `cargo xtask recordings` runs the core on resources as a real account has returned them.

mod patches;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;

use cdkd_core::name::{Account, Region};
use cdkd_core::resource_types::facts;
use cdkd_core::schema::{self, PropertyPath, TypeSchema};
use cdkd_core::stack_plan::live::compare::{changed_properties, compare};
use cdkd_core::stack_plan::live::owners::is_list_of_resources;
use cdkd_core::value::MASK;
use serde_json::Value;

#[derive(clap::Args)]
pub struct Arguments {
    /// A file with a resource on each line: `type`, `physicalId`, `declared`, `live` and `drifted`
    file: PathBuf,
    /// Also lists what is explained or skipped
    #[arg(long, short)]
    verbose: bool,
    /// Also checks that the file has exactly the types that `docs/reference/resource-types.md` marks as recorded
    #[arg(long)]
    check_types: bool,
}

/// What stands for a value of the template that the recorder could not evaluate.
const UNRESOLVED: &str = "__unresolved__";

/// The types that `docs/reference/resource-types.md` marks as recorded, one on each line.
pub const RECORDED_TYPES: &str = include_str!("recordings/types.txt");

struct Recording {
    type_name: String,
    /// The line and the type, for the report.
    name: String,
    schema: TypeSchema,
    physical_id: String,
    /// The properties of the template, with [`MASK`] for those that are not known.
    declared: Value,
    live: Value,
    /// The paths of the properties that were changed by hand.
    drifted: Vec<String>,
}

/// The result of one check.
enum Verdict {
    Right,
    /// The check does not apply, or cdkd differs for this reason.
    Explained(&'static str),
    Wrong(String),
}

impl Recording {
    fn parse(number: usize, line: &str) -> Result<Self, String> {
        let fields: Value =
            serde_json::from_str(&line.replace(UNRESOLVED, MASK)).map_err(|error| error.to_string())?;
        let text = |name: &str| fields[name].as_str().ok_or_else(|| format!("`{name}` is no string"));
        let object = |name: &str| {
            Some(fields[name].clone())
                .filter(Value::is_object)
                .ok_or_else(|| format!("`{name}` is no object"))
        };
        let drifted = fields["drifted"].as_array().into_iter().flatten().filter_map(Value::as_str);
        Ok(Self {
            type_name: text("type")?.to_owned(),
            name: format!("line {number}, {}", text("type")?),
            schema: schema::lookup(text("type")?).unwrap_or_default().into_owned(),
            physical_id: fields["physicalId"].as_str().unwrap_or_default().to_owned(),
            declared: object("declared")?,
            live: object("live")?,
            drifted: drifted.map(str::to_owned).collect(),
        })
    }

    /// Returns the properties of the template. Those that the recorder could not evaluate are taken from the model, or left out.
    fn properties(&self) -> Value {
        let known = |(name, value): (&String, &Value)| {
            let value = if value.to_string().contains(MASK) { self.live.get(name)? } else { value };
            Some((name.clone(), value.clone()))
        };
        let mut properties =
            Value::Object(self.declared.as_object().into_iter().flatten().filter_map(known).collect());
        self.schema.strip_read_only(&mut properties);
        schema::coerce(&self.schema, &mut properties);
        properties
    }

    /// Returns the identifier that Cloud Control would have returned with the create, and what the record would have.
    fn created(&self) -> Result<(String, Value), Verdict> {
        if !self.schema.provisionable() || schema::is_expanded(&self.schema.type_name) {
            return Err(Verdict::Explained("Cloud Control does not create the type"));
        }
        let mut model = self.properties();
        for name in schema::names_of_attributes(&self.schema).filter(|name| self.live.get(name).is_some()) {
            model[name] = self.live[name].clone();
        }
        // The recorder has read some types through their services, whose models lack a part of the identifier.
        let identifier = schema::identifier(&self.schema, &model).or_else(|| self.adopted());
        Ok((identifier.ok_or(Verdict::Explained("the recording lacks a part of the identifier"))?, model))
    }

    /// Returns the identifier that an adoption makes of the physical id.
    fn adopted(&self) -> Option<String> {
        // An identifier without an ARN is the same everywhere.
        let any_place = || Some(("123456789012".parse().ok()?, "us-east-1".parse().ok()?));
        let (account, region) = self.place().or_else(any_place)?;
        schema::identifier_of_reference(
            &self.schema,
            &account,
            &region,
            &self.physical_id,
            &self.properties(),
        )
    }

    /// Returns the account and the region of the first ARN that has both.
    fn place(&self) -> Option<(Account, Region)> {
        self.live.to_string().split("arn:").skip(1).find_map(|arn| {
            let region = arn.split(':').nth(2)?;
            let account = arn.split(':').nth(3)?;
            Some((account.parse().ok()?, region.parse().ok()?))
        })
    }

    fn check_reference(&self) -> Result<Verdict, Verdict> {
        let (identifier, model) = self.created()?;
        let found = schema::reference(&self.schema.type_name, &identifier, &model);
        Ok(expect(&found, &self.physical_id))
    }

    fn check_adoption(&self) -> Result<Verdict, Verdict> {
        let (identifier, model) = self.created()?;
        if facts(&self.schema.type_name).migration.needs_lookup.is_some_and(|needs| needs(&self.physical_id))
        {
            return Err(Verdict::Explained("an adoption asks EC2 for the identifier"));
        }
        schema::identifier(&self.schema, &model)
            .ok_or(Verdict::Explained("the recording lacks a part of the identifier"))?;
        Ok(expect(&self.adopted().unwrap_or_default(), &identifier))
    }

    fn check_drift(&self) -> Verdict {
        let differences = compare(&self.schema, &self.declared, None, &self.live);
        let top = |path: &str| path.split(['.', '[']).next().unwrap_or_default().to_owned();
        let expected: BTreeSet<String> = self.drifted.iter().map(|path| top(path)).collect();
        let mut verdict = Verdict::Right;
        for alarm in
            differences.deployed.iter().filter(|difference| !expected.contains(&top(&difference.property)))
        {
            let name = top(&alarm.property);
            let declared = self.declared[&name].to_string();
            let in_ascii = self.live[&name].to_string().replace(|letter: char| !letter.is_ascii(), "?");
            let parent: Vec<String> = alarm.property.split('.').map(str::to_owned).collect();
            let parent = parent.split_last().map_or(&[][..], |(_, parent)| parent);
            verdict = if in_ascii == declared {
                Verdict::Explained(
                    "`GetTemplate` has given the recorder question marks for letters outside of ASCII",
                )
            } else if alarm.before.is_none() && self.schema.shapes.has_free_names(parent) == Some(true) {
                Verdict::Explained(
                    "a map of the template has got another entry, which is drift that `drifted` does not list",
                )
            } else if alarm.before.is_none() && is_list_of_resources(&self.schema.type_name, &name) {
                Verdict::Explained(
                    "a policy has got another holder, which is drift unless a resource of cdkd has attached it",
                )
            } else {
                return Verdict::Wrong(format!("false alarm: {alarm:?}"));
            };
        }
        let is_found = |list, name: &str| changed_properties(list).any(|found| found == name);
        for path in self.drifted.iter().filter(|path| !is_found(&differences.deployed, &top(path))) {
            let place = PropertyPath::new(
                path.split('.').map(|segment| if segment.parse::<u32>().is_ok() { "*" } else { segment }),
            );
            verdict = if is_found(&differences.others, &top(path)) {
                Verdict::Explained("it is reported as a change that AWS or other resources may make")
            } else if self
                .schema
                .create_only
                .iter()
                .chain(&self.schema.write_only)
                .any(|path| path.covers(&place))
            {
                Verdict::Explained("the property is create-only or write-only")
            } else {
                let name = top(path);
                return Verdict::Wrong(format!(
                    "`{path}` is missed: {} became {}",
                    self.declared[&name], self.live[&name]
                ));
            };
        }
        verdict
    }
}

fn expect(found: &str, right: &str) -> Verdict {
    if found == right { Verdict::Right } else { Verdict::Wrong(format!("`{found}` instead of `{right}`")) }
}

/// Prints the counts of a check, and what is wrong. Returns how much that is.
fn report(title: &str, verdicts: impl Iterator<Item = (String, Verdict)>, verbose: bool) -> usize {
    let mut right = 0;
    let mut explained = BTreeMap::<_, Vec<String>>::new();
    let mut wrong = Vec::new();
    for (name, verdict) in verdicts {
        match verdict {
            Verdict::Right => right += 1,
            Verdict::Explained(reason) => explained.entry(reason).or_default().push(name),
            Verdict::Wrong(how) => wrong.push(format!("{name}: {how}")),
        }
    }
    println!("{title}: {right} right, {} wrong", wrong.len());
    for (reason, names) in explained {
        println!("  {} where {reason}", names.len());
        if verbose {
            for name in names {
                println!("    {name}");
            }
        }
    }
    for line in &wrong {
        println!("  WRONG {}", line.escape_debug().to_string().replace("\\\"", "\""));
    }
    wrong.len()
}

fn check_recorded_types(recordings: &[Recording]) -> Result<(), String> {
    let listed: BTreeSet<&str> = RECORDED_TYPES.lines().collect();
    let recorded: BTreeSet<&str> = recordings.iter().map(|recording| recording.type_name.as_str()).collect();
    if listed == recorded {
        return Ok(());
    }

    let missing = &recorded - &listed;
    let surplus = &listed - &recorded;
    Err(format!("`xtask/src/recordings/types.txt` is out of date: add {missing:?}, and remove {surplus:?}"))
}

pub fn run(Arguments { file, verbose, check_types }: &Arguments) -> Result<(), String> {
    let text = fs::read_to_string(file).map_err(|error| format!("{}: {error}", file.display()))?;
    let lines =
        (1..).zip(text.trim_start_matches('\u{feff}').lines()).filter(|(_, line)| !line.trim().is_empty());
    let parse = |(number, line)| {
        Recording::parse(number, line).map_err(|why| format!("{}, line {number}: {why}", file.display()))
    };
    let recordings: Vec<Recording> = lines.map(parse).collect::<Result<_, _>>()?;
    if recordings.is_empty() {
        return Err(format!("{} has no recordings", file.display()));
    }
    if *check_types {
        check_recorded_types(&recordings)?;
    }

    let check = |title, check: &dyn Fn(&Recording) -> Verdict| {
        report(title, recordings.iter().map(|recording| (recording.name.clone(), check(recording))), *verbose)
    };
    let wrong = check("Ref", &|recording| recording.check_reference().unwrap_or_else(|other| other))
        + check("identifiers for adoption", &|recording| {
            recording.check_adoption().unwrap_or_else(|other| other)
        })
        + check("drift", &Recording::check_drift)
        + report("patches", patches::check(&recordings)?.into_iter(), *verbose);
    if wrong == 0 {
        Ok(())
    } else {
        Err(format!("{wrong} checks of {} recordings have failed", recordings.len()))
    }
}
