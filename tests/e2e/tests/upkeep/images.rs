//! Container images: built from a Dockerfile, uploaded from an archive, and copied to the storage of cdkd.

use std::fs;
use std::os::unix::fs::symlink;

use cdkd_e2e::{App, Run, Stack, World, setting, world};
use cdkd_test_support::{ACCOUNT, Json, Options, REGION};
use serde_json::{Value, json};

use crate::command_line::command::{Said, folder};

fn deploy(world: &World, folder: &str) -> Run {
    let assembly = world.aws.upload_assembly_zip(format!("tests/apps/images/{folder}")).unwrap();
    let run = world.run("cdkd-deploy", &json!({ "assembly": assembly }));
    assert_eq!(run.outcome.status, "SUCCEEDED", "{}", run.outcome);
    run
}

/// Checks what the two functions say, and the repository of their images.
#[track_caller]
fn check(world: &World, repository: &str, built: &str) {
    let outputs = world.record("Containers")["outputs"].clone();
    for (output, greeting) in [("BuiltFunction", built), ("SavedFunction", "good night")] {
        let function = outputs[output].as_str().unwrap();
        let answer = world.aws.api().invoke(function, &json!({"name": "Ada"})).unwrap();
        assert_eq!(answer, json!({"says": format!("{greeting}, Ada")}));
    }
    let host = format!("{ACCOUNT}.dkr.ecr.{REGION}.amazonaws.com");
    let image = outputs["ImageUri"].as_str().unwrap();
    assert!(image.starts_with(&format!("{host}/{repository}:")), "{image}");
}

fn tags(world: &World, repository: &str) -> usize {
    let images =
        world.aws.api().json(Json::Ecr, "ListImages", &json!({"repositoryName": repository})).unwrap();
    images["imageIds"].as_array().unwrap().iter().filter(|id| id["imageTag"].is_string()).count()
}

/// Returns the requests for images since a mark, without those that only look.
fn work(world: &World, mark: u64) -> Vec<String> {
    let looks = ["BatchGetImage", "BatchCheckLayerAvailability", "GetAuthorizationToken"];
    let requests = world
        .since(mark)
        .into_iter()
        .filter(|request| request.function.as_deref() == Some("cdkd-publish-assets"));
    let requests = requests.filter(|request| ["ecr", "codebuild"].contains(&request.service.as_str()));
    requests
        .map(|request| request.operation)
        .filter(|operation| !looks.contains(&operation.as_str()))
        .collect()
}

#[test]
fn images_are_built_uploaded_and_copied() {
    // This test has a world of its own, because it switches asset storage on for the region of the other tests.
    let world = World::start(Options::default());
    world.change_settings(&json!({ "sorted_builds": 0 }));
    let api = world.aws.api();
    let ecr = |operation: &str, input: &Value| api.json(Json::Ecr, operation, input).unwrap();
    let cdk = format!("cdk-hnb659fds-container-assets-{ACCOUNT}-{REGION}");
    let own = format!("cdkd-container-assets-{ACCOUNT}-{REGION}");
    ecr("CreateRepository", &json!({"repositoryName": cdk, "imageTagMutability": "IMMUTABLE"}));

    deploy(&world, "cdk.out");
    check(&world, &cdk, "good morning");
    assert_eq!(tags(&world, &cdk), 2);

    // What is there is not published again.
    let mark = world.mark();
    assert_eq!(deploy(&world, "cdk.out").word(), "unchanged");
    assert_eq!(work(&world, mark), [""; 0]);

    // The images move to the storage of cdkd without their bytes.
    api.invoke("cdkd-bootstrap", &json!({"region": REGION, "blobMounting": true})).unwrap();
    let mark = world.mark();
    deploy(&world, "cdk.out");
    let requests = work(&world, mark);
    assert!(
        !requests.iter().any(|operation| operation.contains("Part") || operation == "StartBuild"),
        "{requests:?}"
    );
    check(&world, &own, "good morning");

    deploy(&world, "cdk.out.changed");
    check(&world, &own, "good evening");
    assert_eq!((tags(&world, &cdk), tags(&world, &own)), (2, 3));
}

#[test]
fn a_build_has_the_links_of_its_context_and_a_base_image_of_another_account() {
    const OTHER: &str = "444455556666";
    let world = world();
    let other = world.aws.api().for_account(OTHER);
    let ecr = |operation: &str, mut input: Value| {
        input["repositoryName"] = json!("base");
        other.json(Json::Ecr, operation, &input).unwrap()
    };
    ecr("CreateRepository", json!({}));
    let pulls =
        json!({ "Statement": [{ "Effect": "Allow", "Principal": { "AWS": ACCOUNT }, "Action": "ecr:*" }] });
    ecr("SetRepositoryPolicy", json!({ "policyText": pulls.to_string() }));
    let blob = |kind: &str, content: &[u8]| {
        let digest = format!("sha256:{}", cdkd_core::digest::Digest::compute(content));
        let upload = ecr("InitiateLayerUpload", json!({}))["uploadId"].clone();
        let part = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, content);
        ecr(
            "UploadLayerPart",
            json!({ "uploadId": upload, "partFirstByte": 0, "partLastByte": content.len() - 1, "layerPartBlob": part }),
        );
        ecr("CompleteLayerUpload", json!({ "uploadId": upload, "layerDigests": [digest] }));
        json!({ "mediaType": format!("application/vnd.docker.{kind}"), "size": content.len(), "digest": digest })
    };
    let empty = blob("image.rootfs.diff.tar", &[0; 1024]);
    let configuration = json!({ "rootfs": { "diff_ids": [empty["digest"]] } }).to_string();
    let manifest = json!({
        "schemaVersion": 2, "mediaType": "application/vnd.docker.distribution.manifest.v2+json", "layers": [empty],
        "config": blob("container.image.v1+json", configuration.as_bytes()),
    });
    ecr("PutImage", json!({ "imageManifest": manifest.to_string(), "imageTag": "latest" }));

    let repository = "cdk-links-container-assets-123456789012-us-east-1";
    world.aws.api().json(Json::Ecr, "CreateRepository", &json!({ "repositoryName": repository })).unwrap();
    let dockerfile = format!(
        "ARG OWNER\nFROM ${{OWNER}}.dkr.ecr.{REGION}.amazonaws.com/base\nWORKDIR /app\nCOPY . .\n\
         RUN test -d empty/inner && test -L bin/tool && test -f bin/tool && test $(readlink outside) = ../../nowhere && test -f at12:30 && test ! -e .cdkd-restore\n"
    );
    let images = json!({ "linked": {
        "source": { "directory": "asset.linked", "dockerBuildArgs": { "OWNER": OTHER } },
        "destinations": { "here": { "repositoryName": repository, "imageTag": "linked" } },
    } });
    let app = App::from(Stack::with("Linked", &json!({ "P": setting(&json!("v")) })))
        .asset_manifest("Linked", &json!({ "version": "36.0.0", "dockerImages": images }))
        .file("asset.linked/at12:30", b"")
        .file("asset.linked/Dockerfile", dockerfile.as_bytes());
    let app = folder(&world, "linked", &app);
    for inner in ["empty/inner", "bin"] {
        fs::create_dir_all(app.join("asset.linked").join(inner)).unwrap();
    }
    for (target, link) in [("../Dockerfile", "bin/tool"), ("../../nowhere", "outside"), (".", "circle")] {
        symlink(target, app.join("asset.linked").join(link)).unwrap();
    }
    Said::by_running(world.aws.api().cdkdctl().unwrap().arg("deploy").arg(app)).shows("deployed");
    assert_eq!(tags(&world, repository), 1);
}
