// Synthesizes the service and each of its edits, and runs `cdk diff` on them. One process does it all, because loading CDK takes
// longer than the work.
//
//   node diff.js FOLDER
//
// It writes the cloud assemblies FOLDER/deployed and FOLDER/EDIT, and prints a JSON object with what `cdk diff` says of each edit.

const { once } = require("events");
const path = require("path");
const cdk = require("aws-cdk-lib");
const edits = require("./edits");
const { ServiceStack } = require("./stack");

// This is the function that the program `cdk` calls.
const { cli } = require(path.join(require.resolve("aws-cdk/package.json"), "../lib"));

// CDK's check of the templates changes none of them, and would take most of the time.
process.env.CDK_VALIDATION = "false";

const CONTEXT = {
  // `cdk init` writes these flags into `cdk.json`.
  ...require("aws-cdk-lib/recommended-feature-flags.json"),
  "aws:cdk:enable-path-metadata": true,
  "aws:cdk:disable-stack-trace": true,
};
const folder = path.resolve(process.argv[2]);

function synthesize(name, { settings, apply }) {
  const app = new cdk.App({ outdir: path.join(folder, name), context: CONTEXT });
  const stack = new ServiceStack(app, path.join(folder, "sources"), settings);
  apply?.(stack);
  return app.synth();
}

/** Returns what `cdk diff` prints. With `--template`, it compares two files and needs no account. */
async function diff(deployed, edited) {
  const streams = [process.stdout, process.stderr];
  let printed = "";
  for (const stream of streams) {
    stream.write = (text) => Boolean((printed += text));
  }
  try {
    const template = deployed.stacks[0].templateFullPath;
    cli(["diff", "--app", edited.directory, "--template", template, "--no-color", "--no-notices", "--no-lookups"]);
    // The function returns no promise. It has finished when the process has nothing left to do.
    await once(process, "beforeExit");
  } finally {
    for (const stream of streams) {
      delete stream.write;
    }
  }
  return printed;
}

async function main() {
  const deployed = synthesize("deployed", {});
  const diffs = {};
  for (const [name, edit] of Object.entries(edits)) {
    diffs[name] = await diff(deployed, synthesize(name, edit));
  }
  console.log(JSON.stringify(diffs));
}

main();
