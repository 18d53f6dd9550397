//! `cargo xtask try-install` uses cdkd as people get it: outside of the checkout, and with the programs of a published version.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, process};

use cdkd_build::{Architecture, Package, distribution_archive, node, samples, workspace};
use cdkd_test_support::{Archive, LocalAws, Options};

pub fn run() -> Result<(), String> {
    let folder = env::temp_dir().join(format!("cdkd-release-{}", process::id()));
    Archive::from_folder(&workspace::root().join("tests/apps/webapp/cdk.out"))?
        .unpack(&folder.join("cdk.out"))?;

    println!("== From the archive of a release");
    let package = workspace::target().join("package");
    Package::release(Architecture::OF_HOST)?.write(&package)?;
    samples::write(&package)?;
    workspace::run(
        Command::new("tar").arg("-xzf").arg(distribution_archive(&package)?).current_dir(&folder),
    )?;
    install_and_deploy(&folder.join("cdkdctl/cdkdctl"), &[], &folder)?;

    println!("== From the npm packages");
    let project = folder.join("package.json");
    fs::write(&project, "{}").map_err(|error| format!("{}: {error}", project.display()))?;
    let mut npm = Command::new("npm");
    npm.args(["install", "--offline", "--ignore-scripts", "--no-audit"]).env("PATH", node::path_after(&[])?);
    let tarballs = fs::read_dir(workspace::target().join("npm")).map_err(|error| error.to_string())?;
    workspace::run(npm.args(tarballs.flatten().map(|file| file.path())).current_dir(&folder))?;
    install_and_deploy(Path::new("npx"), &["--offline", "--no", "--", "cdkdctl"], &folder)?;

    println!("== With `cargo install --git`, from the last commit");
    let mut cargo = workspace::cargo();
    cargo.args([
        "install",
        "--locked",
        "--git",
        &format!("file://{}", workspace::root().display()),
        "cdkd-client",
    ]);
    workspace::run(cargo.arg("--root").arg(folder.join("cargo")).arg("--target-dir").arg(foreign_target()))?;
    install_and_deploy(&folder.join("cargo/bin/cdkdctl"), &[], &folder)?;

    println!("All three ways have installed cdkd and deployed an app.");
    fs::remove_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))
}

/// Returns where copies of the source are built. Their programs know the path of the copy, so they must not replace those of the checkout.
fn foreign_target() -> PathBuf {
    workspace::target().join("try-install")
}

/// The program starts `cdkdctl` if its first arguments are `launch`.
fn install_and_deploy(program: &Path, launch: &[&str], folder: &Path) -> Result<(), String> {
    let aws = LocalAws::start(&Options { bare: true, ..Options::default() })?;
    for arguments in [&["install", "--yes"][..], &["deploy", "cdk.out"], &["drift", "--fail"]] {
        let mut command = aws.api().cdkdctl_at(program);
        // A build of the functions needs the tools of this user, and finds its dependencies built.
        command
            .envs(env::var_os("HOME").map(|home| ("HOME", home)))
            .env("CARGO_TARGET_DIR", foreign_target());
        for (name, _) in workspace::cargo().get_envs() {
            command.env_remove(name);
        }
        workspace::run(
            command
                .env("PATH", node::path_after(&[])?)
                .args(launch)
                .args(arguments)
                .arg("--profile=")
                .current_dir(folder),
        )?;
    }
    Ok(())
}
