use super::*;
use crate::assembly::source::{Source as _, ZipBytes};
use crate::assembly::testing::{File, with_stated_size, zip};
use proptest::prelude::*;

fn open(bytes: &[u8]) -> Result<Vec<String>> {
    Ok(ZipBytes::new(bytes)?.index().entries().map(|entry| entry.path.clone()).collect())
}

fn code_of<T: std::fmt::Debug>(result: Result<T>) -> Code {
    result.unwrap_err().code()
}

#[test]
fn documents_are_read_from_stored_and_deflated_entries() {
    let long = "{\"a\": 1}".repeat(1000);
    let bytes = zip(&[
        File::new("manifest.json", b"{}").stored(),
        File::new("a/b.json", long.as_bytes()),
        File::new("empty", b""),
    ]);
    let source = ZipBytes::new(&bytes).unwrap();
    assert_eq!(source.document("manifest.json").unwrap().unwrap(), b"{}");
    assert_eq!(source.document("a/b.json").unwrap().unwrap(), long.as_bytes());
    assert_eq!(source.document("empty").unwrap().unwrap(), b"");
    assert_eq!(source.document("a"), Ok(None));
    let entry = source.index().get("a/b.json").unwrap();
    assert_eq!(
        (entry.method, entry.size, entry.mode, entry.link),
        (Method::Deflated, 8000, 0o100_644, false)
    );
}

#[test]
fn bytes_before_the_archive_are_ignored() {
    let bytes = [b"#!/bin/sh\n".to_vec(), zip(&[File::new("manifest.json", b"{}")])].concat();
    assert_eq!(ZipBytes::new(&bytes).unwrap().document("manifest.json").unwrap().unwrap(), b"{}");
}

#[test]
fn a_top_folder_that_contains_the_manifest_is_the_root() {
    let table: &[(&[&str], &[&str])] = &[
        (&["cdk.out/manifest.json", "cdk.out/a/b"], &["a/b", "manifest.json"]),
        (&["cdk.out/manifest.json", "README"], &["README", "cdk.out/manifest.json"]),
        (&["cdk.out/a/manifest.json"], &["cdk.out/a/manifest.json"]),
        (&["x/manifest.json", "__MACOSX/x/._manifest.json"], &["manifest.json"]),
        (&["./", "./manifest.json"], &["manifest.json"]),
    ];
    for (packed, expected) in table {
        let files: Vec<File<'_>> = packed.iter().map(|path| File::new(path, b"")).collect();
        assert_eq!(open(&zip(&files)).unwrap(), *expected, "{packed:?}");
    }
}

#[test]
fn paths_that_leave_the_assembly_are_refused() {
    let tables: &[&[&str]] = &[
        &["manifest.json", "../evil"],
        &["a/../../evil"],
        &["/etc/passwd"],
        &["a\\b"],
        &["C:/a"],
        &["a\0b"],
        &["../dir/"],
        &["manifest.json", "manifest.json"],
        &["a/b", "a//b"],
        &["a", "a/b"],
    ];
    for packed in tables {
        let files: Vec<File<'_>> = packed.iter().map(|path| File::new(path, b"x")).collect();
        assert_eq!(code_of(open(&zip(&files))), Code::UnsafeAssemblyPath, "{packed:?}");
    }
}

#[test]
fn a_link_is_not_read_as_a_document() {
    let bytes = zip(&[File::link("manifest.json", "/etc/passwd"), File::link("asset.1/tool", "../../x")]);
    let source = ZipBytes::new(&bytes).unwrap();
    assert_eq!(code_of(source.document("manifest.json")), Code::UnsafeAssemblyPath);
    let link = source.index().get("asset.1/tool").unwrap();
    assert!(link.link);
    let (offset, len) = source.index().entry_range(link);
    let range = usize::try_from(offset).unwrap()..usize::try_from(offset + len).unwrap();
    let target = inflate(link, &bytes[range]).unwrap();
    assert_eq!(code_of(super::super::path::link_target(&link.path, &target)), Code::UnsafeAssemblyPath);
    // A path that leads through a link is refused.
    let through = zip(&[File::link("a", ".."), File::new("a/manifest.json", b"{}")]);
    assert_eq!(code_of(open(&through)), Code::UnsafeAssemblyPath);
}

#[test]
fn zip_bombs_are_refused() {
    let document = |bytes: &[u8]| ZipBytes::new(bytes).unwrap().document("a");
    let zeros = vec![0; 4 << 20];
    let honest = zip(&[File::new("a", &zeros)]);
    assert!(document(&honest).unwrap() == Some(zeros), "only the size counts, and not the compression");
    for stated in [0, 1, 1000, 900_000] {
        let lying = with_stated_size(honest.clone(), stated);
        assert_eq!(code_of(document(&lying)), Code::AssemblyTooLarge, "states {stated}");
    }
    let large = with_stated_size(honest, 11 << 20);
    assert_eq!(code_of(document(&large)), Code::AssemblyTooLarge, "document");
    // A stored file may have a wrong size too.
    let stored = with_stated_size(zip(&[File::new("a", b"12345").stored()]), 3);
    assert_eq!(code_of(document(&stored)), Code::AssemblyTooLarge);
}

#[test]
fn damaged_entries_are_refused() {
    let bytes = zip(&[File::new("a", b"12345").stored()]);
    let content = bytes.windows(5).position(|window| window == b"12345").unwrap();
    let mut flipped = bytes.clone();
    flipped[content] = b'2';
    let error = ZipBytes::new(&flipped).unwrap().document("a").unwrap_err();
    assert_eq!(error.code(), Code::InvalidAssembly);
    assert!(error.message().contains("checksum"), "{error}");
    let short = with_stated_size(bytes.clone(), 6);
    assert_eq!(code_of(ZipBytes::new(&short).unwrap().document("a")), Code::InvalidAssembly);
    let mut method = bytes;
    let record = method.windows(4).position(|window| window == b"PK\x01\x02").unwrap();
    method[record + 10] = 93;
    assert_eq!(code_of(ZipBytes::new(&method).unwrap().document("a")), Code::InvalidAssembly);
}

#[test]
fn a_zip_that_is_cut_off_is_refused() {
    let bytes = zip(&[File::new("manifest.json", b"{}"), File::new("b", b"12345")]);
    for len in 0..bytes.len() {
        assert_eq!(code_of(open(&bytes[..len])), Code::InvalidAssembly, "{len} of {}", bytes.len());
    }
    assert_eq!(code_of(open(b"{\"version\": \"55.0.0\"}")), Code::InvalidAssembly);
    assert_eq!(code_of(locate_directory(&bytes, 3)), Code::InvalidAssembly, "tail longer than the object");
}

#[test]
fn zip64_and_a_directory_beyond_the_tail_work_and_too_many_entries_do_not() {
    let pack = |count: u32| {
        let paths: Vec<String> = (0..count).map(|n| format!("asset/{n}")).collect();
        let mut files: Vec<File<'_>> = paths.iter().map(|path| File::new(path, b"").stored()).collect();
        files.push(File::new("manifest.json", b"{}"));
        zip(&files)
    };
    let bytes = pack(70_000);
    let tail = &bytes[bytes.len() - usize::try_from(TAIL).unwrap()..];
    assert!(!locate_directory(tail, bytes.len() as u64).unwrap().fits_in_tail(TAIL));
    let source = ZipBytes::new(&bytes).unwrap();
    assert_eq!(source.index().entries().count(), 70_001);
    assert_eq!(source.document("manifest.json").unwrap().unwrap(), b"{}");
    assert_eq!(code_of(open(&pack(100_000))), Code::AssemblyTooLarge);
}

fn read_all(bytes: &[u8]) {
    if let Ok(source) = ZipBytes::new(bytes) {
        let paths: Vec<String> = source.index().entries().map(|entry| entry.path.clone()).collect();
        for path in paths {
            let _ = source.document(&path);
        }
    }
}

proptest! {
    #[test]
    fn random_bytes_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300), more in 0u64..1000) {
        read_all(&bytes);
        let _ = read_directory(&bytes, bytes.len() as u64 + more);
        let _ = read_directory(&bytes, u64::MAX - more);
        let ended = [&bytes[..], b"PK\x05\x06", &bytes[..]].concat();
        read_all(&ended);
    }

    #[test]
    fn damaged_archives_do_not_panic(hits in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 1..6)) {
        let mut bytes = zip(&[File::new("x/manifest.json", b"{}"), File::new("x/b", &[7; 500]), File::link("x/c", "b")]);
        for (place, byte) in hits {
            let place = place.index(bytes.len());
            bytes[place] = byte;
        }
        read_all(&bytes);
    }
}
