//! Names the SSM parameters that keep the `NoEcho` data of custom resources while a run lasts.

use cdkd_core::run::Run;

/// The path of the SSM parameters that keep `NoEcho` data.
pub(crate) const KEPT: &str = "/cdkd/noecho";

/// Returns the name of the SSM parameter that keeps the `NoEcho` data of a call.
pub(crate) fn kept_name(run: &Run, client_token: &str) -> String {
    format!("{}{client_token}", kept_path(run))
}

pub(crate) fn kept_path(run: &Run) -> String {
    format!("{KEPT}/{}/{}/", run.operation, segment(&run.name))
}

/// Encodes the name of an execution for the name of an SSM parameter, which may contain fewer characters.
pub(crate) fn segment(name: &str) -> String {
    use std::fmt::Write as _;
    let mut out = String::new();
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-.".contains(&byte) {
            out.push(char::from(byte));
        } else {
            let _ = write!(out, "_{byte:02X}");
        }
    }
    out
}

/// Decodes what [`segment`] has encoded.
pub(crate) fn name_of(segment: &str) -> Option<String> {
    let mut pieces = segment.split('_');
    let mut bytes = pieces.next()?.as_bytes().to_vec();
    for piece in pieces {
        bytes.push(u8::from_str_radix(piece.get(..2)?, 16).ok()?);
        bytes.extend_from_slice(piece.get(2..)?.as_bytes());
    }
    String::from_utf8(bytes).ok()
}
