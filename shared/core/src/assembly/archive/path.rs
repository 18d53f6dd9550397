//! Paths in an assembly are relative, have `/` between their segments, and never lead out of the assembly. A
//! path in its *canonical* form is relative to the root and has no segment `.` or `..`, no empty segment and
//! no `/` at the end.

use crate::error::{Code, Error, Result};

/// Returns the canonical form of a path from an archive or a listing.
///
/// Refuses everything that could lead out of the assembly on some system (`UnsafeAssemblyPath`): segments `..`,
/// absolute paths, drive letters, backslashes, control characters, text that is not UTF-8, and the empty path.
///
/// The files inside an asset, such as `asset.4f6eb0fd/a\b.txt`, are never unpacked here. So the part of a path after
/// the asset's folder may have backslashes, and control characters other than NUL.
pub fn canonical(raw: &[u8]) -> Result<String> {
    let text =
        std::str::from_utf8(raw).map_err(|_| unsafe_path(&String::from_utf8_lossy(raw), "is not UTF-8"))?;

    // `resolve` is too strict for the files inside an asset, so it gets only the path up to the asset's folder.
    let (up_to_asset, inside_asset) = split_at_asset(text);
    if inside_asset.contains('\0') {
        return Err(unsafe_path(text, "has a control character"));
    }
    let root_folder = "";
    let resolved_up_to_asset = resolve(root_folder, up_to_asset)?;

    // `resolve` accepts `a/../b`, because it stays in the assembly. A path from an archive may have no `..` at all, not
    // even inside an asset. Backslashes separate segments here, as they do on Windows.
    if text.split(['/', '\\']).any(|segment| segment == "..") {
        return Err(unsafe_path(text, "has a segment `..`"));
    }

    // Without a segment `..`, `join` cannot fail.
    let path = join(&resolved_up_to_asset, inside_asset).unwrap_or_default();
    if path.is_empty() {
        return Err(unsafe_path(text, "names no file"));
    }
    Ok(path)
}

/// Returns the canonical form of a path that a manifest or a template names. `folder` is the canonical folder of that
/// document, and is empty for the root.
///
/// Unlike `canonical`, this follows `..` as long as the path stays in the assembly. For example, the asset manifest of
/// a stage in `assembly-Prod` names an asset in the root as `../asset.4f6eb0fd`.
///
/// The result is empty if the path leads to the root itself.
pub fn resolve(folder: &str, relative: &str) -> Result<String> {
    if let Some(why) = reason_unsafe(relative) {
        return Err(unsafe_path(relative, why));
    }
    join(folder, relative).ok_or_else(|| unsafe_path(relative, "leaves the assembly"))
}

/// Appends a relative path to a folder, and follows `.` and `..`. Returns `None` if the path leads above the root.
fn join(folder: &str, relative: &str) -> Option<String> {
    let mut segments: Vec<&str> = folder.split('/').filter(|segment| !segment.is_empty()).collect();
    for segment in relative.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop()?;
            }
            name => segments.push(name),
        }
    }
    Some(segments.join("/"))
}

/// Splits a path after the folder into which CDK has copied an asset: `asset.4f6eb0fd/lib/index.js` becomes
/// `asset.4f6eb0fd/` and `lib/index.js`. The second half is empty if the path has no such folder.
fn split_at_asset(path: &str) -> (&str, &str) {
    let mut end = 0;
    for segment in path.split_inclusive('/') {
        end += segment.len();
        if segment.starts_with("asset.") {
            break;
        }
    }
    path.split_at(end)
}

/// Returns the canonical path to which a symbolic link leads. `link` is the canonical path of the link. `content` is
/// its target as the zip stores it, relative to the folder of the link.
///
/// Refuses a target outside the assembly (`UnsafeAssemblyPath`).
pub fn link_target(link: &str, content: &[u8]) -> Result<String> {
    let target = std::str::from_utf8(content)
        .map_err(|_| unsafe_path(link, "is a symbolic link whose target is not UTF-8"))?;
    resolve(folder(link), target)
        .map_err(|_| unsafe_path(link, "is a symbolic link that leaves the assembly"))
}

/// The folder of a canonical path. It is empty for a file in the root.
pub fn folder(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(folder, _)| folder)
}

fn reason_unsafe(text: &str) -> Option<&'static str> {
    let has_drive_letter = matches!(text.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic());
    if text.starts_with('/') {
        Some("is absolute")
    } else if has_drive_letter {
        Some("begins with a drive letter")
    } else if text.contains('\\') {
        Some("has a backslash")
    } else if text.chars().any(char::is_control) {
        Some("has a control character")
    } else {
        None
    }
}

pub(super) fn unsafe_path(path: &str, why: &str) -> Error {
    let shown = path.escape_default().to_string();
    Error::new(Code::UnsafeAssemblyPath, format!("path `{shown}` in the cloud assembly {why}"))
        .hint(
            "archive the content of `cdk.out` with relative paths and `/`, for example `rm -f app.zip && cd cdk.out && zip -r \
             ../app.zip .`",
        )
        .detail("path", shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_becomes_canonical_or_is_refused() {
        let table: &[(&str, Option<&str>)] = &[
            ("manifest.json", Some("manifest.json")),
            ("./manifest.json", Some("manifest.json")),
            ("a//b/./c", Some("a/b/c")),
            ("a/", Some("a")),
            ("a..b/..c", Some("a..b/..c")),
            ("asset:1", Some("asset:1")),
            ("../a", None),
            ("a/../b", None),
            ("a/..", None),
            ("/etc/passwd", None),
            ("C:/a", None),
            ("c:", None),
            ("a\\b", None),
            ("\\\\host\\share", None),
            ("a\0b", None),
            ("a\nb", None),
            ("", None),
            ("./", None),
            ("dev/asset.1/./a\\b/Icon\r", Some("dev/asset.1/a\\b/Icon\r")),
            ("asset.1/C:a", Some("asset.1/C:a")),
            ("asset.1/..\\a", None),
            ("asset.1/../../a", None),
            ("asset.1/a\0b", None),
            ("asset.1\\a", None),
        ];
        for (raw, expected) in table {
            let got = canonical(raw.as_bytes());
            assert_eq!(got.as_deref().ok(), *expected, "{raw:?}");
            if let Err(error) = got {
                assert_eq!(error.code(), Code::UnsafeAssemblyPath, "{raw:?}");
            }
        }
        assert_eq!(canonical(b"\xff").unwrap_err().code(), Code::UnsafeAssemblyPath);
    }

    #[test]
    fn a_relative_path_cannot_leave_the_assembly() {
        let table: &[(&str, &str, Option<&str>)] = &[
            ("", "a.json", Some("a.json")),
            ("assembly-Stage", "../asset.1", Some("asset.1")),
            ("assembly-Stage", "a/../b", Some("assembly-Stage/b")),
            ("assembly-Stage", ".", Some("assembly-Stage")),
            ("assembly-Stage", "../../asset.1", None),
            ("", "..", None),
            ("", "/a", None),
        ];
        for (folder, relative, expected) in table {
            assert_eq!(resolve(folder, relative).as_deref().ok(), *expected, "{folder} {relative}");
        }
    }

    #[test]
    fn a_link_cannot_leave_the_assembly() {
        assert_eq!(link_target("asset.1/bin/tool", b"../lib/tool.js").unwrap(), "asset.1/lib/tool.js");
        for target in ["../../../etc/passwd", "/etc/passwd"] {
            let error = link_target("asset.1/bin/tool", target.as_bytes()).unwrap_err();
            assert_eq!(error.code(), Code::UnsafeAssemblyPath);
            assert!(error.message().contains("asset.1/bin/tool"), "{error}");
        }
    }
}
