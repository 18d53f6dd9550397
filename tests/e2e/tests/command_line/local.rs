//! `cdkdctl local` runs the functions and tasks of an app of the real `aws-cdk-lib` on this machine.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use cdkd_e2e::{World, has_secret};
use cdkd_test_support::{ACCOUNT, Json, Options, node, workspace};
use serde_json::{Value, json};

const SECRET: &str = "Tr0ub4dor-local";

struct Project<'w> {
    world: &'w World,
    folder: PathBuf,
}

impl<'w> Project<'w> {
    /// Synthesizes the app, and creates its secret.
    fn new(world: &'w World, stack: &str, busybox: Option<&str>) -> Self {
        world.change_settings(&json!({ "s3_settling": 0 }));
        let folder = world.aws.folder().join(stack);
        let mut node = Command::new(node::program().unwrap());
        node.arg(workspace::root().join("tests/apps/local/synthesize.js")).arg(&folder).args(busybox);
        workspace::run(node.env("NODE_PATH", workspace::npm_packages().unwrap())).unwrap();
        let secret = json!({ "Name": stack, "SecretString": json!({ "token": SECRET }).to_string() });
        world.aws.api().json(Json::SecretsManager, "CreateSecret", &secret).unwrap();
        fs::write(folder.join("event.json"), "\u{feff}{\"say\": \"hi\"}\r\n").unwrap();
        Self { world, folder }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.world.aws.api().cdkdctl().unwrap();
        command.env("PATH", node::path_after(&[]).unwrap()).env("CDK_DOCKER", self.folder.join("docker"));
        command.env("AWS_ENDPOINT_URL", self.world.aws.fault_proxy().url());
        command.env("CDK_APP", "cdk.out").current_dir(&self.folder).args(line.split(' '));
        command
    }

    /// Returns the exit code, the standard output and the standard error.
    fn run(&self, line: &str) -> (Option<i32>, String, String) {
        let output = self.command(line).output().unwrap();
        let [out, error] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert!(!has_secret(&error, SECRET), "{error}");
        (output.status.code(), out.trim().to_owned(), error)
    }

    #[track_caller]
    fn invoke(&self, arguments: &str, expected: i32) -> Value {
        let (code, out, error) = self.run(&format!("local invoke {arguments}"));
        assert_eq!(code, Some(expected), "{out} {error}");
        out.parse().unwrap_or_else(|_| panic!("{out} {error}"))
    }

    fn deploy(&self, stack: &str) -> String {
        self.world.aws.api().invoke("cdkd-bootstrap", &json!({})).unwrap();
        let (code, _, error) = self.run(&format!("deploy {stack} --yes"));
        assert_eq!(code, Some(0), "{error}");
        self.world.physical_id(stack, "JobsDF1CC2D4").rsplit('/').next().unwrap().to_owned()
    }
}

fn send(signal: &str, id: u32) {
    assert!(Command::new("sh").args(["-c", &format!("kill -{signal} {id}")]).status().unwrap().success());
}

#[test]
fn functions_run_here_with_their_layers_and_the_deployed_values() {
    let world = World::start(Options::default());
    let project = Project::new(&world, "Local", None);
    let mark = world.mark();
    let (code, out, error) = project.run("local invoke Local/Node --event event.json");
    assert_eq!((code, out.as_str()), (Some(0), r#"["HI","layer",null,null]"#), "{error}");
    assert!(error.contains("QUEUE, TOKEN") && error.contains("a line of the log"), "{error}");
    assert_eq!(project.invoke("Local/Python --event event.json", 0), json!(["hi", "layer", true]));
    assert_eq!(project.invoke("Local/Provided --event event.json", 0), json!({ "say": "hi" }));
    assert_eq!(project.invoke("Local/Module", 0), json!(["layer", "later"]));
    assert_eq!(project.invoke("Neighbour/Imports", 0), "layer");
    for in_loop in ["Loops/PythonSecond", "Loops/NodeSecond"] {
        let (code, _, log) = project.run(&format!("local invoke {in_loop}"));
        assert!(code == Some(0) && log.contains("The response is") && log.contains("\"Second\""), "{log}");
    }
    assert_eq!(project.invoke("Local/Python", 1)["errorType"], "KeyError");
    assert_eq!(project.invoke("Local/Node", 1)["errorType"], "TypeError");
    assert!(project.run("local invoke Local").2.contains("Local/Python"));
    assert!(world.since(mark).iter().all(|request| request.function.is_some()), "AWS was asked");

    // The pipes stay open as long as any of the processes lives, so each of these ends only if all of them do.
    let (code, out, _) = project.run("local invoke Local/Inner --quiet");
    assert!(code == Some(1) && out.contains("timed out after 2.00 seconds"), "{out}");
    for signal in ["INT", "QUIT"] {
        let mut command = project.command("local invoke Neighbour/Sleeps --quiet");
        let mut slow = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(slow.stderr.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap() == "sleeping"));

        send(signal, slow.id());
        assert_eq!(lines.count(), 0);
        let output = slow.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(130));
        assert!(!String::from_utf8_lossy(&output.stdout).contains("timed out"));
    }

    let queue = project.deploy("Local");
    let token = format!("Bearer {SECRET}");
    assert_eq!(
        project.invoke("Local/Node --from-state --event event.json", 0),
        json!(["HI", "layer", queue, token])
    );
    let (code, out, error) =
        project.run("local exec Local/Inner/Slow --from-state -- printenv MODE QUEUE TOKEN NONE");
    assert_eq!((code, out), (Some(1), format!("plain\n{queue}\n{token}")), "{error}");

    // The function sets its own search paths, and has its layer behind a condition.
    let response = project.invoke("Local/Vendored --from-state", 0);
    assert_eq!(response, json!(["own", "layer", "AWS_Lambda_python3.13", ":UTC"]));
    let profiles = project.folder.join("profiles");
    fs::write(&profiles, format!("[b]\naws_access_key_id = {ACCOUNT}\naws_secret_access_key = test\n"))
        .unwrap();
    for (flag, expected) in [(" --from-state", ACCOUNT), ("", "b")] {
        let line =
            format!("--profile b local exec Local/Vendored{flag} -- printenv AWS_PROFILE AWS_ACCESS_KEY_ID");
        let mut command = project.command(&line);
        command.env("AWS_ACCESS_KEY_ID", "key-of-the-shell");
        let output =
            command.env("AWS_PROFILE", "a").env("AWS_SHARED_CREDENTIALS_FILE", &profiles).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), expected, "{output:?}");
    }
}

#[test]
#[ignore = "needs podman, runc and busybox-static, which `.ci/run` installs before it runs this"]
fn images_and_tasks_run_in_containers_and_leave_none() {
    let world = World::start(Options::default());
    let project = Project::new(&world, "LocalContainers", Some("/bin/busybox"));
    let folder = project.folder.display();
    let settings = "[containers]\ndefault_ulimits = [\"nofile=1024:1024\", \"nproc=1024:1024\"]\n";
    fs::write(project.folder.join("containers.conf"), settings).unwrap();
    // Podman gets a storage of its own, and its arguments are noted.
    let docker = project.folder.join("docker");
    let script = format!(
        "#!/bin/sh\necho \"$@\" >> {folder}/arguments\nCONTAINERS_CONF={folder}/containers.conf exec podman --runtime runc \
         --storage-driver vfs --root {folder}/storage --runroot /tmp/cdkd-podman-{} \"$@\"\n",
        std::process::id(),
    );
    fs::write(&docker, script).unwrap();
    fs::set_permissions(&docker, fs::Permissions::from_mode(0o755)).unwrap();
    let queue = project.deploy("LocalContainers");

    let response = project.invoke("LocalContainers/Boxed --from-state --event event.json", 0);
    assert_eq!(response, json!([{ "say": "hi" }, format!("Bearer {SECRET}")]));
    let (code, out, error) = project.run("local run-task LocalContainers/Task --from-state");
    assert_eq!((code, out), (Some(7), format!("written {queue} {SECRET}")), "{error}");
    for flag in [" --from-state", ""] {
        let (code, out, error) = project.run(&format!("local run-task LocalContainers/Locked{flag}"));
        assert_eq!((code, out.as_str()), (Some(0), "read-only"), "{error}");
    }

    let mut endless =
        project.command("local run-task LocalContainers/Endless").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(endless.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "running");
    // All of 127.0.0.0/8 is this machine, but only a port that is open on every interface answers at another address.
    let connects = |address: &str| std::net::TcpStream::connect((address, 28732)).is_ok();
    assert_eq!((connects("127.0.0.1"), connects("127.0.0.2")), (true, false));
    send("INT", endless.id());
    assert_eq!(endless.wait().unwrap().code(), Some(130));
    let left = Command::new(&docker).args(["ps", "--all", "--quiet"]).output().unwrap();
    assert!(left.status.success() && left.stdout.is_empty(), "{left:?}");
    assert!(!has_secret(fs::read(project.folder.join("arguments")).unwrap(), SECRET));
}
