//! A [`Secret`] says where a plaintext can be read: through a dynamic reference, or from the resource that has generated it.

/// A reference to a secret. It does not contain the plaintext.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Secret {
    /// The dynamic reference `{{resolve:…}}`, or [`MASK`] for a secret that AWS has generated.
    pub token: String,
    /// The account in which the secret is read, if it is not the account of the stack.
    pub account: Option<String>,
    /// The region in which the secret is read, if it is not the region of the stack.
    pub region: Option<String>,
    /// Where to read a generated secret, such as the `SecretAccessKey` of an `AWS::IAM::AccessKey` (requirement S16).
    /// It is `None` for a secret that is read through its dynamic reference.
    pub minted: Option<GeneratedSecret>,
}

/// The text that is stored for a secret without a dynamic reference.
pub const MASK: &str = "***";

/// An attribute that contains a secret which AWS or the handler of a custom resource has generated. Only the
/// resource itself knows the plaintext, so it is read from there when a call needs it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GeneratedSecret {
    pub type_name: String,
    /// The identifier of the resource for Cloud Control. For a custom resource, it instead identifies the call of the
    /// handler whose response contained the secret. The record of that resource has it in `metadata.cdkd.answered`.
    pub identifier: String,
    /// The name of the attribute for `Fn::GetAtt`.
    pub attribute: String,
}

impl Secret {
    /// Creates a reference to a secret in the account and region of the stack.
    pub fn own(token: impl Into<String>) -> Self {
        Self { token: token.into(), ..Self::default() }
    }

    /// Returns a name for journals, which is unique among the secrets of a stack.
    ///
    /// The name begins with the dynamic reference. For a generated secret, it begins with the type, the identifier and
    /// the attribute of the resource instead. `account` and `region` follow if they are set.
    pub fn name(&self) -> String {
        let mut name = match &self.minted {
            Some(GeneratedSecret { type_name, identifier, attribute }) => {
                format!("{type_name} {identifier} {attribute}")
            }
            None => self.token.clone(),
        };
        for account_or_region in [&self.account, &self.region].into_iter().flatten() {
            name.push(' ');
            name.push_str(account_or_region);
        }
        name
    }

    /// Sets the account and the region in which the secret is read, unless they are set already.
    ///
    /// For example, a stack in `eu-west-1` has a dynamic reference as an output, and a stack in `us-east-1` reads that
    /// output. The secret must still be read in `eu-west-1`.
    #[must_use]
    pub fn located_in(mut self, account: Option<&str>, region: &str) -> Self {
        if self.account.is_none() {
            self.account = account.map(str::to_owned);
        }
        self.region.get_or_insert_with(|| region.to_owned());
        self
    }
}
