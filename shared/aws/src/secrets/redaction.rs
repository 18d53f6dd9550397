//! Lends the plaintexts that have been read to a [`Redactor`], which removes them from responses. Start at [`SecretReader::redact`].

use cdkd_core::secrets::dynamic_reference;
use cdkd_core::secrets::redactor::{KnownSecret, Redactor, SecretFlow};
use cdkd_core::value::Secret;

use super::{RequestedSecret, SecretReader, SecretVersion};

impl SecretReader {
    /// Calls `use_redactor` with a [`Redactor`] for all plaintexts that have been read. Use this for messages, and
    /// `redactor_for` for the properties and attributes of a resource.
    pub fn redact<T>(&self, use_redactor: impl FnOnce(&Redactor) -> T) -> T {
        self.with_known_secrets(|secrets| use_redactor(&Redactor::new(secrets.iter().copied())))
    }

    /// Returns a redactor with only the plaintexts that can have reached one resource.
    pub fn redactor_for(&self, flow: &SecretFlow) -> Redactor {
        self.with_known_secrets(|secrets| Redactor::for_resource(secrets, flow))
    }

    /// Returns the references of all secrets that have been read.
    pub fn known_secrets(&self) -> Vec<Secret> {
        self.with_known_secrets(|secrets| secrets.iter().map(|known| known.secret.clone()).collect())
    }

    /// Whether no secret has been read so far.
    pub fn has_read_nothing(&self) -> bool {
        self.by_reference.borrow().is_empty()
    }

    /// Calls `use_secrets` with every plaintext that has been read.
    fn with_known_secrets<T>(&self, use_secrets: impl FnOnce(&[KnownSecret<'_>]) -> T) -> T {
        let by_reference = self.by_reference.borrow();
        let whole_secrets = self.whole_secrets.borrow();

        // A request may have used only the key `password` of a JSON secret. A response can still contain the whole
        // secret, so that is redacted too.
        let mut whole_secrets_to_redact: Vec<(Secret, &str)> = Vec::new();
        for (SecretVersion { region, id, .. }, fetched) in &*whole_secrets {
            let plain = fetched.plain.reveal();
            let is_already_covered = by_reference.values().any(|value| value.plain.reveal() == plain);
            if is_already_covered {
                continue;
            }
            let token = format!("{}secretsmanager:{id}{}", dynamic_reference::HEAD, dynamic_reference::TAIL);
            whole_secrets_to_redact.push((Secret::own(token).located_in(None, region.as_str()), plain));
        }

        let mut secrets = Vec::new();
        for (RequestedSecret { secret, .. }, fetched) in &*by_reference {
            secrets.push(KnownSecret { plain: fetched.plain.reveal(), secret });
        }
        for (secret, plain) in &whole_secrets_to_redact {
            secrets.push(KnownSecret { plain, secret });
        }
        use_secrets(&secrets)
    }
}
