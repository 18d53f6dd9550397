#!/usr/bin/env node
// Starts the `cdkdctl` that npm has installed for this platform, and tells it where its functions are.

const { spawn } = require("child_process");
const fs = require("fs");
const path = require("path");

function folderOf(name, advice) {
  try {
    return path.dirname(require.resolve(`${name}/package.json`));
  } catch {
    console.error(`The package ${name} is not installed. ${advice}`);
    process.exit(1);
  }
}

/** Whether this process belongs to a terminal, even if its input comes from elsewhere. */
function hasTerminal() {
  try {
    fs.closeSync(fs.openSync("/dev/tty", "r"));
    return true;
  } catch {
    return process.stdin.isTTY;
  }
}

const advice = "Install cdkdctl with its optional dependencies, on a platform that it supports.";
const program = path.join(folderOf(`cdkdctl-${process.platform}-${process.arch}`, advice), process.platform === "win32" ? "cdkdctl.exe" : "cdkdctl");
const env = { CDKD_PACKAGE: path.join(folderOf("cdkdctl-functions", "Install cdkdctl again."), "package"), ...process.env };

// A terminal sends Ctrl-C to the program too, and a second one would mean something else to it.
process.on("SIGINT", () => hasTerminal() || child.kill("SIGINT"));
for (const signal of ["SIGHUP", "SIGQUIT", "SIGTERM"]) process.on(signal, () => child.kill(signal));

// The handlers come first, so that no signal ends the launcher while the program goes on.
const child = spawn(program, process.argv.slice(2), { stdio: "inherit", env });
child.on("error", (error) => {
  console.error(`${program} cannot be started: ${error.message}`);
  process.exit(1);
});
child.on("exit", (code, signal) => process.exit(code ?? 128 + require("os").constants.signals[signal]));
