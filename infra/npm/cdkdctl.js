#!/usr/bin/env node
// Starts the `cdkdctl` that npm has installed for this platform, and tells it where its functions are.

const { spawn } = require("child_process");
const path = require("path");

function folderOf(name) {
  try {
    return path.dirname(require.resolve(`${name}/package.json`));
  } catch {
    console.error(`The package ${name} is not installed. Install cdkdctl with its optional dependencies, on a platform that it supports.`);
    process.exit(1);
  }
}

const program = path.join(folderOf(`cdkdctl-${process.platform}-${process.arch}`), process.platform === "win32" ? "cdkdctl.exe" : "cdkdctl");
const env = { CDKD_PACKAGE: path.join(folderOf("cdkdctl-functions"), "package"), ...process.env };
const child = spawn(program, process.argv.slice(2), { stdio: "inherit", env });

// A terminal sends Ctrl-C to the program too, and a second one would mean something else to it.
process.on("SIGINT", () => process.stdin.isTTY || child.kill("SIGINT"));
for (const signal of ["SIGHUP", "SIGTERM"]) process.on(signal, () => child.kill(signal));

child.on("error", (error) => {
  console.error(`${program} cannot be started: ${error.message}`);
  process.exit(1);
});
child.on("exit", (code, signal) => process.exit(code ?? 128 + require("os").constants.signals[signal]));
