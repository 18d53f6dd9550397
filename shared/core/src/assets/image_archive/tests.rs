use serde_json::json;
use tar::{EntryType, Header};

use super::layout::{DOCKER_LAYER, DOCKER_MANIFEST, OCI_LAYER};
use super::scan::TAR_BLOCK_SIZE;
use super::*;
use crate::error::Result;

/// A file of an archive, or a link if there is a target.
enum File<'a> {
    Content(&'a [u8]),
    Link(&'a str),
}
use File::{Content, Link};

const GZIP: &[u8] = &[0x1f, 0x8b, 8, 0, 1, 2, 3];

fn archive(files: &[(&str, File<'_>)]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, file) in files {
        let mut header = Header::new_gnu();
        match file {
            Content(bytes) => {
                header.set_size(bytes.len() as u64);
                archive.append_data(&mut header, name, *bytes).unwrap();
            }
            Link(target) => {
                header.set_entry_type(EntryType::Symlink);
                header.set_size(0);
                archive.append_link(&mut header, name, target).unwrap();
            }
        }
    }
    archive.into_inner().unwrap()
}

fn scan(archive: &[u8]) -> Result<Scan> {
    let mut scan = Scan::default();
    let mut position = 0;
    while let Some(range) = scan.wanted_range() {
        assert!(range.start >= position, "the archive may be a stream");
        position = range.end;
        let at = |offset: u64| usize::try_from(offset).unwrap().min(archive.len());
        scan.supply(&archive[at(range.start)..at(range.end)])?;
    }
    Ok(scan)
}

fn image(files: &[(&str, File<'_>)]) -> Result<Manifest> {
    scan(&archive(files))?.image()
}

fn blobs(manifest: &Manifest) -> &[Blob] {
    match &manifest.parts {
        Parts::Blobs(blobs) => blobs,
        Parts::Children(_) => panic!("an index"),
    }
}

fn descriptor(bytes: &[u8], media_type: &str) -> Value {
    json!({"mediaType": media_type, "digest": digest(bytes), "size": bytes.len()})
}

fn path(bytes: &[u8]) -> String {
    format!("blobs/sha256/{}", Digest::compute(bytes))
}

/// Returns the manifest of an image with one layer, and the files that an OCI layout has for it.
fn oci<'a>(config: &'a [u8], layer: &'a [u8], layer_type: &str) -> (Vec<u8>, [(String, &'a [u8]); 2]) {
    let manifest = json!({
        "schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": descriptor(config, "application/vnd.oci.image.config.v1+json"),
        "layers": [descriptor(layer, layer_type)],
    });
    (manifest.to_string().into_bytes(), [(path(config), config), (path(layer), layer)])
}

#[test]
fn an_entry_whose_padding_ends_beyond_all_offsets_is_refused() {
    let mut header = Header::new_gnu();
    header.set_entry_type(EntryType::Directory);
    header.set_size(u64::MAX - TAR_BLOCK_SIZE);
    header.set_cksum();

    let error = scan(header.as_bytes()).err().unwrap();

    assert_eq!(error.message(), "its tar file is not a tar file");
}

#[test]
fn an_archive_of_docker_save_gets_a_manifest_for_its_compressed_layers() {
    let long = format!("{}/layer.tar", "a".repeat(120));
    let images = json!([
        {"Config": "other.json", "Layers": []},
        {"Config": "c.json", "RepoTags": ["app:1"], "Layers": ["1/layer.tar", long, "3.tar.gz"]},
    ]);
    let images = images.to_string();
    let config = br#"{"os": "linux"}"#;
    let files = [
        ("1/layer.tar", Content(b"first layer")),
        (&*long, Link("../1/layer.tar")),
        ("3.tar.gz", Content(GZIP)),
        ("c.json", Content(config)),
        ("manifest.json", Content(images.as_bytes())),
    ];
    let tar = archive(&files);
    let manifest = scan(&tar).unwrap().image().unwrap();
    let found: Vec<_> = blobs(&manifest)
        .iter()
        .map(|blob| {
            let content =
                usize::try_from(blob.content.start).unwrap()..usize::try_from(blob.content.end).unwrap();
            (&tar[content], blob.compressed_type.is_some())
        })
        .collect();
    assert_eq!(found, [(&config[..], false), (b"first layer", true), (b"first layer", true), (GZIP, false)]);

    let published = ["sha256:c", "sha256:1", "sha256:1", "sha256:3"]
        .map(|digest| PublishedPart { digest: digest.into(), size: 7 });
    let written: Value = serde_json::from_slice(&manifest.to_bytes(&published)).unwrap();
    let layer = |digest: &str| json!({"mediaType": DOCKER_LAYER, "digest": digest, "size": 7});
    assert_eq!(written["layers"], json!([layer("sha256:1"), layer("sha256:1"), layer("sha256:3")]));
    assert_eq!(written["config"]["digest"], "sha256:c");
    assert_eq!(
        (manifest.media_type.as_str(), &written["mediaType"]),
        (DOCKER_MANIFEST, &json!(DOCKER_MANIFEST))
    );
}

#[test]
fn a_manifest_of_an_oci_layout_changes_only_if_a_layer_is_compressed() {
    let config = br#"{"os": "linux"}"#;
    for (layer, layer_type, compressed) in [
        (GZIP, "application/vnd.oci.image.layer.v1.tar+gzip", None),
        (b"plain layer", "application/vnd.oci.image.layer.v1.tar", Some(OCI_LAYER)),
        (b"plain layer", "application/vnd.docker.image.rootfs.diff.tar", Some(DOCKER_LAYER)),
    ] {
        let (manifest, parts) = oci(config, layer, layer_type);
        let index = json!({"manifests": [descriptor(&manifest, "")]}).to_string();
        let name = path(&manifest);
        let mut files = vec![("index.json", Content(index.as_bytes())), (&name, Content(&manifest))];
        files.extend(parts.iter().map(|(name, bytes)| (&**name, Content(bytes))));
        let found = image(&files).unwrap();
        let [config_blob, layer_blob] = blobs(&found) else { panic!() };
        assert_eq!(config_blob.digest, Some(digest(config)));
        assert_eq!(
            (layer_blob.compressed_type, layer_blob.digest.is_none()),
            (compressed, compressed.is_some())
        );

        let published = |digest: String| PublishedPart { digest, size: 9 };
        if compressed.is_none() {
            assert_eq!(found.to_bytes(&[published(digest(config)), published(digest(layer))]), manifest);
        } else {
            let written = found.to_bytes(&[published(digest(config)), published("sha256:new".into())]);
            let written: Value = serde_json::from_slice(&written).unwrap();
            let expected = json!({"mediaType": compressed, "digest": "sha256:new", "size": 9});
            assert_eq!(written["layers"], json!([expected]));
        }
    }
}

#[test]
fn an_index_keeps_the_platforms_that_the_archive_has() {
    let gzip = "application/vnd.oci.image.layer.v1.tar+gzip";
    let platforms = [("arm64", br#"{"a": 1}"#), ("amd64", br#"{"b": 1}"#), ("unknown", br#"{"c": 1}"#)];
    let images = platforms.map(|(name, config)| (name, oci(config, GZIP, gzip)));
    let index = json!({
        "schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json",
        "manifests": images.iter().map(|(name, (manifest, _))| {
            let mut descriptor = descriptor(manifest, "m");
            let os = if *name == "unknown" { "unknown" } else { "linux" };
            descriptor["platform"] = json!({"os": os, "architecture": name});
            descriptor
        }).collect::<Value>(),
    });
    let index = index.to_string().into_bytes();
    let top = json!({"manifests": [descriptor(&index, "")]}).to_string();
    let with = |present: &[&str]| {
        let name = path(&index);
        let mut files = vec![("index.json".to_owned(), top.as_bytes()), (name, &index)];
        for (platform, (manifest, parts)) in &images {
            if present.contains(platform) {
                files.push((path(manifest), manifest));
                files.extend(parts.iter().map(|(name, bytes)| (name.clone(), *bytes)));
            }
        }
        let files: Vec<_> = files.iter().map(|(name, bytes)| (&**name, Content(bytes))).collect();
        image(&files)
    };
    let published = |manifest: &Manifest| match &manifest.parts {
        Parts::Children(children) => {
            let published: Vec<PublishedPart> = children
                .iter()
                .map(|(_, child)| {
                    let bytes = child.original.clone().unwrap();
                    PublishedPart { digest: digest(&bytes), size: bytes.len() as u64 }
                })
                .collect();
            (published.len(), manifest.to_bytes(&published) == index)
        }
        Parts::Blobs(_) => (0, false),
    };
    assert_eq!(published(&with(&["arm64", "amd64", "unknown"]).unwrap()), (3, true));
    assert_eq!(published(&with(&["arm64", "amd64"]).unwrap()), (2, false));
    // One platform is published as a single image, as `docker push` does.
    for present in [&["amd64"][..], &["amd64", "unknown"]] {
        let manifest = with(present).unwrap();
        assert_eq!(manifest.original.as_ref(), Some(&images[1].1.0));
    }
    assert!(with(&["unknown"]).unwrap_err().message().contains("has no image"));
}

#[test]
fn f5_a_damaged_archive_is_refused() {
    let config = Content(b"{}");
    let missing = json!([{"Config": "c.json", "Layers": ["gone.tar"]}]).to_string();
    let whole = archive(&[("c.json", config), ("manifest.json", Content(missing.as_bytes()))]);
    let (manifest, _) = oci(b"{}", GZIP, "g");
    let index = json!({"manifests": [descriptor(&manifest, "")]}).to_string();
    let name = path(&manifest);
    let without_layers = archive(&[("index.json", Content(index.as_bytes())), (&name, Content(&manifest))]);
    let table: &[(&[u8], &str)] = &[
        (&whole, "lacks the file `gone.tar`"),
        (&whole[..513], "ends in the middle of a file"),
        (&[7; 1024], "is not a tar file"),
        (b"", "has no image"),
        (&without_layers, "whose layers are missing"),
        (&archive(&[("a", Link("b")), ("b", Link("a")), ("manifest.json", Link("a"))]), "has no image"),
        (&archive(&[("index.json", Content(b"{not"))]), "which is not JSON"),
    ];
    for (archive, why) in table {
        let error = scan(archive).and_then(|scan| scan.image()).unwrap_err();
        assert_eq!(error.code(), Code::InvalidAssembly);
        assert!(error.message().contains(why), "{error}");
    }
}
