//! A string type for resolved secrets, which makes it a compile error to leak them into a log, a plan or the state.

use zeroize::{Zeroize as _, Zeroizing};

/// Text that contains the plaintexts of secrets. It exists only in memory, just before a call, and is wiped
/// when it is dropped.
///
/// It implements no trait to print, copy, compare or serialize it. The only way to its text is `reveal`, which no other
/// crate can call.
///
/// It can be passed on. This example compiles, which shows that the later ones do not fail for a wrong path:
///
/// ```
/// fn passed_on(live: cdkd_aws::secrets::plaintext::Plaintext) -> cdkd_aws::secrets::plaintext::Plaintext {
///     live
/// }
/// ```
///
/// It cannot be printed:
///
/// ```compile_fail,E0277
/// fn show(live: &cdkd_aws::secrets::plaintext::Plaintext) -> String {
///     format!("{live}")
/// }
/// ```
///
/// ```compile_fail,E0277
/// fn show(live: &cdkd_aws::secrets::plaintext::Plaintext) -> String {
///     format!("{live:?}")
/// }
/// ```
///
/// It cannot be serialized:
///
/// ```compile_fail,E0277
/// fn store(live: &cdkd_aws::secrets::plaintext::Plaintext) -> serde_json::Result<String> {
///     serde_json::to_string(live)
/// }
/// ```
///
/// It cannot be copied, read or taken apart:
///
/// ```compile_fail,E0599
/// fn copy(live: &cdkd_aws::secrets::plaintext::Plaintext) -> cdkd_aws::secrets::plaintext::Plaintext {
///     live.clone()
/// }
/// ```
///
/// ```compile_fail,E0624
/// fn open(live: &cdkd_aws::secrets::plaintext::Plaintext) -> &str {
///     live.reveal()
/// }
/// ```
///
/// ```compile_fail,E0616
/// fn open(live: cdkd_aws::secrets::plaintext::Plaintext) -> String {
///     live.0.to_string()
/// }
/// ```
pub struct Plaintext(Zeroizing<String>);

impl Plaintext {
    pub(crate) fn new(text: String) -> Self {
        Self(Zeroizing::new(text))
    }

    /// Returns the text with its plaintexts, which may only go to AWS or to the `Redactor`.
    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }
}

/// Wipes all texts of a document that contained secrets.
pub(crate) fn wipe(document: &mut serde_json::Value) {
    match document {
        serde_json::Value::String(text) => text.zeroize(),
        serde_json::Value::Array(items) => items.iter_mut().for_each(wipe),
        serde_json::Value::Object(map) => map.values_mut().for_each(wipe),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_document_is_wiped_at_every_depth() {
        let mut document = json!({"a": ["x", {"b": "y"}], "n": 1});
        wipe(&mut document);
        assert_eq!(document, json!({"a": ["", {"b": ""}], "n": 1}));
    }
}
