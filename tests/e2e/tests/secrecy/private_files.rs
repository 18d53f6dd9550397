//! `cdkdctl` gives credentials and templates only to the user who runs it.

#![cfg(unix)]

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use cdkd_e2e::{Stack, setting, world};
use cdkd_fault_proxy::FaultRule;
use serde_json::{Value, json};

use crate::command_line::cdk_users::install_cdk;
use crate::command_line::command::{Said, folder, text};
use crate::migration::adopt_production::{attribute, lookup, value};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn the_outputs_file_has_the_credentials_that_the_resources_get() {
    let world = world();
    let name = "OutputsFile";
    let mut resources = lookup();
    resources["Pool"] = json!({ "Type": "AWS::Cognito::UserPool", "Properties": {} });
    resources["Client"] = json!({ "Type": "AWS::Cognito::UserPoolClient",
        "Properties": { "UserPoolId": { "Ref": "Pool" }, "GenerateSecret": true } });
    resources["Api"] = json!({ "Type": "AWS::AppSync::GraphQLApi",
        "Properties": { "Name": name, "AuthenticationType": "API_KEY" } });
    resources["Key"] =
        json!({ "Type": "AWS::AppSync::ApiKey", "Properties": { "ApiId": attribute("Api", "ApiId") } });

    let credentials = [
        ("OfHandler", json!({ "Fn::Sub": "admin:${Lookup.AdminPassword}" })),
        ("OfClient", json!({ "Fn::Sub": "${Client}:${Client.ClientSecret}" })),
        ("OfApi", attribute("Key", "ApiKey")),
    ];
    let own_reference = "{{resolve:secretsmanager:own}}";
    let mut outputs = json!({ "Own": { "Value": own_reference } });
    for (output, credential) in &credentials {
        resources[output] = setting(credential);
        outputs[output] = json!({ "Value": credential });
    }
    let app = folder(
        &world,
        name,
        &Stack::new(name, &json!({ "Resources": resources, "Outputs": outputs })).into(),
    );

    let file = world.aws.folder().join("private-outputs.json");
    fs::write(&file, "of an earlier deploy").unwrap();
    fs::set_permissions(&file, Permissions::from_mode(0o644)).unwrap();
    let deploy = || {
        let mut command = world.aws.api().cdkdctl().unwrap();
        command.env("AWS_ENDPOINT_URL", world.aws.fault_proxy().url());
        let said = Said::by_running(command.args(["deploy", text(&app), "--outputs-file", text(&file)]));
        (said, fs::read_to_string(&file).unwrap().parse::<Value>().unwrap()[name].take())
    };

    let (said, written) = deploy();
    let printed = said.progress.clone() + &said.shows(name);
    for (output, _) in &credentials {
        let live = value(&world, name, output);
        assert_eq!(written[output], live, "{printed}");
        assert!(!printed.contains(live.as_str().unwrap()), "{printed}");
    }
    assert_eq!(written["Own"], own_reference);
    assert_eq!(mode(&file), 0o600);

    let denial = FaultRule::on("secretsmanager", "GetSecretValue").body("cdkd-attributes/");
    let _denied = world.rule(denial.answer(400, "AccessDeniedException", "you may not"));
    let (said, written) = deploy();
    let printed = said.refuses("the output `OfHandler`");
    assert!(printed.contains("you may not"), "{printed}");
    assert_eq!((written.get("OfHandler"), &written["Own"]), (None, &json!(own_reference)));
}

#[test]
fn a_list_that_is_interrupted_leaves_only_a_private_folder() {
    let world = world();
    let app = world.aws.folder().join("interrupted-list");
    let temporary = app.join("tmp");
    fs::create_dir_all(&temporary).unwrap();
    fs::write(app.join("cdk.json"), "{}").unwrap();
    install_cdk(&app);
    // The parent of the CLI is the command of this test.
    fs::write(app.join("node_modules/.bin/cdk"), "#!/bin/sh\nkill -TERM $PPID\n").unwrap();

    let mut command = world.aws.api().cdkdctl().unwrap();
    assert!(
        !command.arg("ls").current_dir(&app).env("TMPDIR", &temporary).output().unwrap().status.success()
    );

    let modes: Vec<u32> =
        fs::read_dir(temporary).unwrap().map(|entry| mode(&entry.unwrap().path())).collect();
    assert_eq!(modes, [0o700]);
}
