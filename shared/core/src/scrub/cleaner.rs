//! Replaces the values of secrets (*plaintexts*) in a JSON value with dynamic references, and notes each as a [`Finding`] for the
//! report. The scrub runs every stored document through this.
//!
//! If the template has a secret at the same path, the text is matched against the template. For example, the template
//! has `db:{{resolve:ssm-secure:pw}}` and the record has `db:hunter2`, so `hunter2` is replaced with that reference. If
//! the secret can no longer be read, the position alone decides.
//!
//! Any other text is searched for all known plaintexts. A plaintext stays if an [`Obstacle`] forbids its removal, for
//! example because it is part of a physical id.
//!
//! The caller walks through its document with `Cleaner::enter` and `Cleaner::leave`. It passes values to
//! `Cleaner::clean_node`, and names, which must not change, to `Cleaner::report_name`. In the end it takes the `findings`.

use std::collections::BTreeSet;

use indexmap::IndexMap;

use super::evidence::Evidence;
use crate::resource_types::facts;
use crate::schema::{PropertyPath, TypeSchema};
use crate::secrets::chance::{is_inside_word, is_plain_word_or_number};
use crate::secrets::redactor::{Found, Redactor, find_counterpart};
use crate::value::{MASK, Node, Piece, Secret, Text};

/// One occurrence of a secret in plain text.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    pub secret: Secret,
    /// Which plaintexts matched, as indexes into the list of secret values that the caller gave to the [`Redactor`]. The report
    /// uses them to tell a current value from a rotated one. The list is empty if no known value was matched, as when only the
    /// template shows that the text is a secret. The redactor calls these indexes `numbers`.
    pub plaintext_indexes: Vec<usize>,
    /// The location in the document, such as `resources.Db.properties.Password`, without plaintexts.
    pub location: String,
    /// Why the plaintext stays, or `None` if it was replaced.
    pub obstacle: Option<Obstacle>,
}

impl Finding {
    /// Whether the text is no leak, but an ordinary value that happens to equal the secret.
    pub fn is_by_chance(&self) -> bool {
        matches!(self.obstacle, Some(Obstacle::Chance | Obstacle::InOutput))
    }

    /// Whether this is certainly a leak, whether or not it could be replaced. Only then may the scrub delete old S3
    /// versions and revisions that contain it.
    pub fn is_certain(&self) -> bool {
        !self.is_by_chance() && self.obstacle != Some(Obstacle::OnlyLooksRandom)
    }
}

/// Why a plaintext cannot be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// It is a part of a name by which other stacks, or cdkd itself, find something (requirement S10).
    Name,
    /// It is a part of the identifier of a resource.
    Identifier,
    /// The property can only be set when the resource is created. If the text were changed, the next deploy could replace
    /// the resource.
    CreateOnly,
    /// The deployed app has it in plain text, so a deploy of the same app needs it.
    InApp,
    /// The text has another source, and equals the secret only by chance.
    Chance,
    /// The app shows the value in an output. It is treated as an ordinary setting as long as that output exists.
    InOutput,
    /// The text is a random-looking field of a JSON secret. The app refers only to other fields of that secret, and nothing says
    /// that this one is a credential. It may be a public id.
    OnlyLooksRandom,
}

impl Obstacle {
    /// Says what people can do, for the report.
    pub const fn remedy(self) -> &'static str {
        match self {
            Self::Name => {
                "the secret is part of a name, so cdkd cannot remove it; change that name in the template, \
             and deploy"
            }
            Self::Identifier => {
                "the secret is part of a physical id, so cdkd cannot remove it; replace the resource \
                 with one that has another name"
            }
            Self::CreateOnly => {
                "use a dynamic reference to the secret for this property in the app, and deploy"
            }
            Self::InApp => {
                "use a dynamic reference to the secret in the app, or let the custom resource's handler respond with \
                 `NoEcho`, and deploy"
            }
            Self::OnlyLooksRandom => {
                "the value only looks like a secret, so it is not removed yet; if it is one, use a \
                 dynamic reference to it in the app, and deploy; otherwise no action is needed"
            }
            Self::Chance | Self::InOutput => {
                "if one is a secret after all, use a dynamic reference to it in the app, and rotate it; \
                 otherwise no action is needed"
            }
        }
    }
}

/// What kind of value a text belongs to. This decides what takes the place of a plaintext.
#[derive(Clone, Copy)]
pub enum Field<'f> {
    /// A property that was sent to AWS. The next deploy compares it with the template, so it gets the reference that the
    /// template has.
    Property(&'f TypeSchema),
    /// A value that AWS has returned. A reference in it would be taken for text (requirement S15), so a plaintext is masked,
    /// unless the property in the same place has a reference.
    FromAws,
    /// A text in a stored document other than a state record, such as a template, a plan or a journal.
    InDocument,
    /// Any other value: an output, a parameter, a tag.
    Other,
}

/// Replaces plaintexts, and remembers what it has found.
pub(crate) struct Cleaner<'c> {
    /// Knows the plaintexts, and finds them in a text.
    redactor: &'c Redactor,
    /// The secrets whose values can no longer be read. Only the template shows where they are.
    unreadable_secrets: &'c BTreeSet<Secret>,
    /// Knows where the texts of the stack come from, and so decides whether a match is a leak or has to stay.
    evidence: &'c Evidence,
    pub findings: Vec<Finding>,
    /// The keys and indices that lead to the current value.
    path: Vec<String>,
}

impl<'c> Cleaner<'c> {
    pub fn new(
        redactor: &'c Redactor,
        unreadable_secrets: &'c BTreeSet<Secret>,
        evidence: &'c Evidence,
    ) -> Self {
        Self { redactor, unreadable_secrets, evidence, findings: Vec::new(), path: Vec::new() }
    }

    /// Goes one step further down in the document.
    pub fn enter(&mut self, segment: &str) {
        self.path.push(segment.to_owned());
    }

    /// Goes back to where the last [`Self::enter`] came from.
    pub fn leave(&mut self) {
        self.path.pop();
    }

    /// Runs `work` one level further down in the document.
    fn within<T>(&mut self, segment: &str, work: impl FnOnce(&mut Self) -> T) -> T {
        self.enter(segment);
        let result = work(self);
        self.leave();
        result
    }

    /// Reports `stored_digest` if it is the digest of a known plaintext, as `hash_function` computes it. A short secret
    /// could be guessed from its digest.
    ///
    /// Returns the secret if the caller may replace the digest. Returns `None` if no plaintext has this digest, or if
    /// the digest has to stay.
    pub fn report_digest(
        &mut self,
        stored_digest: &str,
        hash_function: impl Fn(&str) -> String,
    ) -> Option<Secret> {
        let plaintext = self.redactor.plaintext_with_digest(stored_digest, hash_function)?;
        let found = self.redactor.find(plaintext).pop()?;
        let secret = self.secret_of(&found)?;
        let obstacle = self.evidence.obstacle(&secret, plaintext, found.sensitivity);
        self.add_finding(&secret, found.numbers, obstacle);
        obstacle.is_none().then_some(secret)
    }

    /// Reports a plaintext that the caller has removed itself.
    pub fn report_removed(&mut self, secret: &Secret) {
        // The caller has found the plaintext by its place, and not by matching a known value.
        let no_plaintext_indexes = Vec::new();
        let no_obstacle = None;
        self.add_finding(secret, no_plaintext_indexes, no_obstacle);
    }

    /// Adds a finding at the current path. Without an `obstacle`, the finding says that the plaintext was replaced.
    fn add_finding(&mut self, secret: &Secret, plaintext_indexes: Vec<usize>, obstacle: Option<Obstacle>) {
        // A key may have the plaintext of a secret, and the path becomes a part of the report.
        let location = self.redactor.text(&self.path.join("."));
        self.findings.push(Finding { secret: secret.clone(), plaintext_indexes, location, obstacle });
    }

    /// Reports the plaintexts in a name. A name is never changed (requirement S10), and a plain word in it is not taken for a
    /// secret. The findings get `default_obstacle`, unless the evidence has another reason why the plaintext stays.
    pub fn report_name(&mut self, name: &str, default_obstacle: Obstacle) {
        for found in self.redactor.find(name) {
            if let Some(secret) = self.secret_of(&found)
                && !is_plain_word_or_number(name.get(found.range.clone()).unwrap_or_default())
            {
                self.add_finding_in_name(name, &secret, found, default_obstacle);
            }
        }
    }

    fn add_finding_in_name(
        &mut self,
        name: &str,
        secret: &Secret,
        found: Found<'_>,
        default_obstacle: Obstacle,
    ) {
        let obstacle =
            self.evidence.obstacle(secret, name.get(found.range).unwrap_or_default(), found.sensitivity);
        self.add_finding(secret, found.numbers, obstacle.or(Some(default_obstacle)));
    }

    /// Reports the plaintexts in a name whose whole entry can be dropped, such as the `sourceStack` of an entry in
    /// `outputReads`. Returns `true` if the name has a leak. The findings then say that the leak was removed, so the
    /// caller has to drop the entry.
    pub(crate) fn report_dropped_name(&mut self, name: &str) -> bool {
        let earlier_count = self.findings.len();
        self.report_name(name, Obstacle::Name);

        // The new findings with `Obstacle::Name` are the real leaks: the evidence had no other explanation for them.
        let mut has_leak = false;
        for new_finding in self.findings.iter_mut().skip(earlier_count) {
            if new_finding.obstacle == Some(Obstacle::Name) {
                new_finding.obstacle = None;
                has_leak = true;
            }
        }
        has_leak
    }

    /// Reports the plaintexts in the key of an output. The key may be the name of an export, and a template can use a
    /// secret as that name. So if the whole key equals a secret, it is reported even if it is a plain word.
    pub fn report_output_key(&mut self, key: &str) {
        let whole_key = self.redactor.find(key).into_iter().find(|found| found.range == (0..key.len()));
        if let Some(found) = whole_key
            && let Some(secret) = self.secret_of(&found)
        {
            self.add_finding_in_name(key, &secret, found, Obstacle::Name);
        } else {
            self.report_name(key, Obstacle::Name);
        }
    }

    /// The final check of a cleaned value: reports the plaintexts that are still in any of its keys or texts.
    pub fn report_remaining(&mut self, node: &Node) {
        match node {
            Node::Text(text) => {
                for piece in text.pieces() {
                    if let Piece::Plain(plain) = piece {
                        self.report_remaining_in_text(plain);
                    }
                }
            }
            Node::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.within(&index.to_string(), |this| this.report_remaining(item));
                }
            }
            Node::Map(map) => {
                for (key, item) in map {
                    self.within(key, |this| {
                        this.report_remaining_in_text(key);
                        this.report_remaining(item);
                    });
                }
            }
            _ => {}
        }
    }

    /// Reports the plaintexts in a text, unless an earlier finding already says that their secret stays.
    fn report_remaining_in_text(&mut self, text: &str) {
        let earlier_count = self.findings.len();
        self.report_name(text, Obstacle::Name);

        // Take the new findings out again, and put back only those that tell something new.
        for new_finding in self.findings.split_off(earlier_count) {
            if !self.is_reported_as_staying(&new_finding) {
                self.findings.push(new_finding);
            }
        }
    }

    /// Whether an earlier finding already says that the same secret stays. A match by chance and a real leak are told
    /// apart, so that an earlier match by chance does not hide a leak.
    fn is_reported_as_staying(&self, finding: &Finding) -> bool {
        let mut staying = self.findings.iter().filter(|earlier| earlier.obstacle.is_some());
        staying.any(|earlier| {
            earlier.secret == finding.secret && earlier.is_by_chance() == finding.is_by_chance()
        })
    }

    /// Returns a value with its plaintexts replaced, and reports them. `in_template` is the template's value at the same path.
    pub fn clean_node(&mut self, node: Node, in_template: Option<&Node>, field: Field<'_>) -> Node {
        match node {
            Node::Text(text) => Node::Text(self.clean_text(text, text_with_secret(in_template), field)),
            Node::Number(number) => {
                // A secret that consists of digits, such as a port, may be recorded as a number. A number counts as a
                // possible plaintext only if the template has a secret at its path.
                let Some(template_text) = text_with_secret(in_template) else { return Node::Number(number) };
                let text = Text::plain(number.to_string());
                let cleaned = self.clean_text(text.clone(), Some(template_text), field);
                if cleaned == text { Node::Number(number) } else { Node::Text(cleaned) }
            }
            Node::List(items) => Node::List(self.clean_list(items, in_template, field)),
            Node::Map(map) => Node::Map(self.clean_map(map, in_template, field)),
            other => other,
        }
    }

    fn clean_list(&mut self, items: Vec<Node>, in_template: Option<&Node>, field: Field<'_>) -> Vec<Node> {
        let template_items: &[Node] = match in_template {
            Some(Node::List(template_items)) => template_items.as_slice(),
            _ => &[],
        };

        let mut cleaned = Vec::new();
        for (index, item) in items.into_iter().enumerate() {
            let template_item = find_counterpart(&item.preview(), index, template_items);
            cleaned.push(self.within(&index.to_string(), |this| this.clean_node(item, template_item, field)));
        }
        cleaned
    }

    fn clean_map(
        &mut self,
        map: IndexMap<String, Node>,
        in_template: Option<&Node>,
        field: Field<'_>,
    ) -> IndexMap<String, Node> {
        let mut cleaned = IndexMap::new();
        for (key, item) in map {
            let template_item = match in_template {
                Some(Node::Map(template_map)) => template_map.get(&key),
                _ => None,
            };
            let item = self.within(&key, |this| {
                this.report_name(&key, Obstacle::Name);
                this.clean_node(item, template_item, field)
            });
            cleaned.insert(key, item);
        }
        cleaned
    }

    /// Replaces the plaintexts in a text. `template_text` is the template's text at the same path, if that has a secret. The text is
    /// matched against it. Without a match, the text is searched for the values of secrets.
    fn clean_text(&mut self, text: Text, template_text: Option<&Text>, field: Field<'_>) -> Text {
        let stored = text.stored().unwrap_or_default();
        if let Some(template_text) = template_text {
            let already_has_references_of_template = template_text.stored().as_ref() == Some(&stored);
            if already_has_references_of_template {
                return text;
            }
            if let Some(parts) = self.split_like_template(&stored, template_text.pieces()) {
                return self.replace_by_position(parts, field);
            }
        }

        let mut out = Text::default();
        for piece in text.pieces() {
            match piece {
                Piece::Plain(plain) => self.replace_by_value(plain, field, &mut out),
                // The plaintext of a secret may itself look like a reference (requirement S2).
                Piece::Secret(secret) if self.is_plaintext_like_reference(secret) => {
                    self.replace_by_value(&secret.token, field, &mut out);
                }
                other => out.push(other.clone()),
            }
        }
        out
    }

    /// Whether a text that looks like a reference is the value of a secret.
    fn is_plaintext_like_reference(&self, secret: &Secret) -> bool {
        let found = self.redactor.find(&secret.token);
        found.iter().any(|found| found.exact && found.range == (0..secret.token.len()))
    }

    /// Splits a text into the parts from which the template has built it. A secret matches its reference or one of its
    /// plaintexts, and an unknown piece matches anything. Returns `None` if the text does not match.
    fn split_like_template<'t>(&self, text: &'t str, pieces: &[Piece]) -> Option<Vec<Part<'t>>> {
        let Some((piece, later_pieces)) = pieces.split_first() else {
            // The template has ended, so the text has to end here too.
            return if text.is_empty() { Some(Vec::new()) } else { None };
        };

        for first_part in self.candidates(text, piece) {
            let rest = text.get(first_part.stored_text().len()..)?;
            if let Some(mut parts) = self.split_like_template(rest, later_pieces) {
                parts.insert(0, first_part);
                return Some(parts);
            }
        }
        None
    }

    /// Returns the prefixes of `text` that one piece of the template may stand for. Exact matches come first. If the piece can have any
    /// length, all prefixes follow, from the shortest to the longest.
    fn candidates<'t>(&self, text: &'t str, piece: &Piece) -> impl Iterator<Item = Part<'t>> {
        // An unknown value may have any length, and so may a secret whose value is lost.
        let has_any_length = match piece {
            Piece::Plain(_) => false,
            Piece::Secret(secret) => self.unreadable_secrets.contains(secret),
            Piece::Unknown(_) => true,
        };

        // `take_while` lets either all prefixes through, or none.
        let of_any_length = prefixes(text).take_while(move |_| has_any_length).map(move |part| match piece {
            Piece::Secret(secret) => Part::Secret { secret: secret.clone(), part, plaintext_index: None },
            _ => Part::Text(part),
        });
        self.exact_matches(text, piece).into_iter().chain(of_any_length)
    }

    /// Returns the prefixes of `text` that equal a piece of the template. A secret equals its reference and each of its plaintexts.
    fn exact_matches<'t>(&self, text: &'t str, piece: &Piece) -> Vec<Part<'t>> {
        let mut parts = Vec::new();
        match piece {
            Piece::Plain(plain) => parts.extend(prefix_equal_to(text, plain).map(Part::Text)),
            Piece::Secret(secret) => {
                if let Some(part) = prefix_equal_to(text, &secret.token) {
                    parts.push(Part::Secret { secret: secret.clone(), part, plaintext_index: None });
                }
                for (part, index) in self.redactor.plaintexts_at_start(text, secret) {
                    parts.push(Part::Secret { secret: secret.clone(), part, plaintext_index: Some(index) });
                }
            }
            Piece::Unknown(_) => {}
        }
        parts
    }

    /// Puts a text together again, with the reference of each secret in the place of its part. Unlike in
    /// `replace_by_value`, no obstacle applies to these secrets. The parts between them are searched by value.
    fn replace_by_position(&mut self, parts: Vec<Part<'_>>, field: Field<'_>) -> Text {
        let mut out = Text::default();
        for part in parts {
            match part {
                Part::Text(text) => self.replace_by_value(text, field, &mut out),
                Part::Secret { secret, part, plaintext_index } => {
                    let is_already_reference = part == secret.token;
                    if !is_already_reference {
                        // The template has this secret in the same place, so the match is no chance.
                        let no_obstacle = None;
                        self.add_finding(&secret, plaintext_index.into_iter().collect(), no_obstacle);
                    }
                    out.push(Piece::Secret(secret));
                }
            }
        }
        out
    }

    /// Searches a text for the values of secrets, and appends it to `out` with these replaced.
    fn replace_by_value(&mut self, text: &str, field: Field<'_>, out: &mut Text) {
        let mut copied_until = 0;
        for found in self.redactor.find(text) {
            let Some(secret) = self.secret_of(&found) else { continue };
            let part = text.get(found.range.clone()).unwrap_or_default();

            // A plain word or number, such as `postgres`, is not even reported where it may occur by chance: in a text
            // that comes from a template, or inside of a longer word.
            let is_of_template = matches!(field, Field::Property(_) | Field::InDocument);
            if is_plain_word_or_number(part) && (is_of_template || is_inside_word(text, &found.range)) {
                continue;
            }

            let is_create_only = matches!(field, Field::Property(schema) if self.is_create_only(schema));
            let obstacle_from_evidence = self.evidence.obstacle(&secret, part, found.sensitivity);
            let obstacle = obstacle_from_evidence.or(is_create_only.then_some(Obstacle::CreateOnly));
            self.add_finding(&secret, found.numbers, obstacle);
            if obstacle.is_some() {
                // The plaintext stays: `copied_until` does not advance, so it is copied with the text around it.
                continue;
            }

            out.push(Piece::Plain(text.get(copied_until..found.range.start).unwrap_or_default().to_owned()));
            // A match that is not `exact` has the plaintext in another form, such as an encoded one. A reference would
            // resolve to a different text, so such a match is masked. So is any value from AWS (see `Field::FromAws`).
            let can_be_reference = found.exact && !matches!(field, Field::FromAws);
            out.push(if can_be_reference { Piece::Secret(secret) } else { Piece::Plain(MASK.to_owned()) });
            copied_until = found.range.end;
        }
        out.push(Piece::Plain(text.get(copied_until..).unwrap_or_default().to_owned()));
    }

    /// Returns the secret to which a match belongs. `found.secret` is `None` if the plaintexts of several secrets
    /// are equal or overlap. The first of these secrets is then returned. If the template refers to another of them,
    /// the next deploy of the stack corrects the record.
    fn secret_of(&self, found: &Found<'_>) -> Option<Secret> {
        if let Some(secret) = found.secret {
            return Some(secret.clone());
        }
        let first_number = *found.numbers.first()?;
        self.redactor.secret_by_number(first_number).cloned()
    }

    /// Whether the current property, or a part of it, is fixed when the resource is created, or says how a secret is generated.
    fn is_create_only(&self, schema: &TypeSchema) -> bool {
        let path = property_path(&self.path);
        let may_replace = schema.is_create_only(&path) || schema.is_conditional_create_only(&path);
        may_replace || facts(&schema.type_name).update.generator == Some(path.top())
    }
}

/// Returns the part of a path like `resources.Db.properties.Password` that follows `properties`, which is what the
/// schema knows. A value may have such a key too, as a JSON schema has, so the first one counts.
fn property_path(path: &[String]) -> PropertyPath {
    let mut rest = path;
    // A logical id may also be `properties`.
    if let [section, _logical_id, fields @ ..] = path
        && section == "resources"
    {
        rest = fields;
    }

    let after_properties =
        rest.iter().position(|segment| segment == "properties").map_or(0, |index| index + 1);
    PropertyPath::new(rest.iter().skip(after_properties).cloned())
}

/// The part of a stored text that corresponds to one piece of the template's text.
enum Part<'t> {
    Text(&'t str),
    /// The template has `secret` where the stored text has `part`. If `part` is a known plaintext, `plaintext_index` is
    /// its index, as in [`Finding::plaintext_indexes`].
    Secret {
        secret: Secret,
        part: &'t str,
        plaintext_index: Option<usize>,
    },
}

impl<'t> Part<'t> {
    const fn stored_text(&self) -> &'t str {
        match *self {
            Self::Text(part) | Self::Secret { part, .. } => part,
        }
    }
}

/// Returns the template's value if it is a text with a secret in it.
fn text_with_secret(in_template: Option<&Node>) -> Option<&Text> {
    match in_template {
        Some(Node::Text(text)) if text.secrets().next().is_some() => Some(text),
        _ => None,
    }
}

/// Returns the prefixes of a text, from its first character to the whole text.
fn prefixes(text: &str) -> impl Iterator<Item = &str> {
    let ends = text.char_indices().map(|(index, _)| index).skip(1).chain([text.len()]);
    ends.filter_map(move |end| text.get(..end))
}

fn prefix_equal_to<'t>(text: &'t str, expected: &str) -> Option<&'t str> {
    text.get(..expected.len()).filter(|prefix| *prefix == expected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_called_properties_does_not_hide_its_property() {
        for path in
            ["resources.Model.properties.Schema.properties.pin", "resources.properties.properties.Schema"]
        {
            let segments: Vec<String> = path.split('.').map(str::to_owned).collect();
            assert_eq!(property_path(&segments).top(), "Schema");
        }
    }
}
