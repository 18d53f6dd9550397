// Runs in the process of a CDK app, before the first module of the user. It loads the libraries, and then waits until `cdkdctl` lets it
// go on after a save. The process synthesizes once, so nothing of one synthesis reaches the next.
//
// The two sides talk through files beside this one:
//
//   settings.json  cdkdctl  what this script has to know
//   waiting        app      the libraries are loaded
//   go             cdkdctl  the code of the user may run
//   started        app      the code of the user runs
//   outdated       app      what was loaded no longer fits, so `cdk synth` has to start anew
//   modules.json   app      the files of CDK that this synthesis has used
// @ts-check

const fs = require("node:fs");
const { createRequire } = require("node:module");
const path = require("node:path");
const { isMainThread } = require("node:worker_threads");

/** @typedef {{ parent: number, entry: string, modules: string[], hasCli: boolean }} Settings */

/** @type {(name: string) => string} */
const beside = (name) => path.join(__dirname, name);
/** @type {(file: string) => any} */
const readJson = (file) => JSON.parse(fs.readFileSync(file, "utf8"));
const mayGoOn = () => fs.existsSync(beside("go"));
const outdir = process.env.CDK_OUTDIR ?? "";
const lockFile = path.join(outdir, "synth.lock");
/** The compiler of `ts-node`, if that runs the app. */
const tsNode = Reflect.get(process, Symbol.for("ts-node.register.instance"));

/**
 * Does work that only saves time. The synthesis itself reports whatever is wrong.
 * @param {() => unknown} work
 */
function tryWhileWaiting(work) {
  try {
    if (!mayGoOn()) work();
  } catch {}
}

/** @param {string} file */
function stampOf(file) {
  const found = fs.statSync(file, { throwIfNoEntry: false });
  return found && `${found.ino} ${found.ctimeMs} ${found.size}`;
}

/**
 * Returns the files and the environment variables that some work has read, each with its state at that time.
 * @param {() => void} work
 */
function recordInputs(work) {
  /** @type {Map<string, string | undefined>} */
  const files = new Map();
  /** @type {Map<string, string | undefined>} */
  const variables = new Map();
  const { readFileSync } = fs;
  const { env } = process;
  let isRecording = true;
  fs.readFileSync = new Proxy(readFileSync, {
    apply(target, self, parameters) {
      const [file] = parameters;
      if (isRecording && typeof file === "string") files.set(file, stampOf(file));
      return Reflect.apply(target, self, parameters);
    },
  });
  process.env = new Proxy(env, {
    get(target, name) {
      if (isRecording && typeof name === "string") variables.set(name, target[name]);
      return Reflect.get(target, name);
    },
    set: (target, name, value) => Reflect.set(target, name, value),
  });
  work();
  isRecording = false;
  fs.readFileSync = readFileSync;
  process.env = env;
  return { files, variables };
}

/**
 * Reads a configuration of TypeScript and those that it extends, so that they count as inputs.
 * @param {string} file
 */
function readConfiguration(file) {
  const [, extended = ""] = /"extends"\s*:\s*("[^"]*"|\[[^\]]*\])/.exec(fs.readFileSync(file, "utf8")) ?? [];
  for (const [, name] of extended.matchAll(/"([^"]+)"/g)) readConfiguration(createRequire(file).resolve(name));
}

/** Returns the classes of CDK that the last assembly was made of, such as `aws_sqs.Queue`. */
function usedClasses() {
  /** @type {Set<string>} */
  const names = new Set();
  tryWhileWaiting(() => {
    const tree = fs.readFileSync(path.join(outdir, "tree.json"), "utf8");
    for (const [, name] of tree.matchAll(/"fqn":\s*"aws-cdk-lib\.([\w.]+)"/g)) names.add(name);
  });
  return names;
}

/**
 * @param {Settings} settings
 * @param {Set<string>} classes
 */
function loadLibraries({ entry, modules }, classes) {
  const load = createRequire(entry);
  // CDK loads most of its files only when they are used.
  for (const file of modules) tryWhileWaiting(() => load(file));
  for (const name of classes) tryWhileWaiting(() => name.split(".").reduce((parent, part) => parent[part], load("aws-cdk-lib")));
  // Most of the time of `ts-node` goes into parsing the declarations of CDK. This file is never written or run.
  const imaginary = path.join(path.dirname(entry), "cdkd-standby.ts");
  tryWhileWaiting(() => tsNode?.compile('import { Stack } from "aws-cdk-lib"; export const stack: Stack = new Stack();', imaginary));
}

/**
 * Returns the templates of an assembly and of its stages.
 * @type {(folder: string) => string[]}
 */
function templatesIn(folder) {
  return Object.values(readJson(path.join(folder, "manifest.json")).artifacts).flatMap(({ properties = {} }) => {
    if (properties.directoryName) return templatesIn(path.join(folder, properties.directoryName));
    return properties.templateFile ? [path.join(folder, properties.templateFile)] : [];
  });
}

/**
 * Lets CDK's validator check the old templates. Nearly all of its time goes into compiling the checks for their resource types. It
 * keeps nothing but these, and compiles them again if the app has a further type.
 * @param {Settings} settings
 */
function warmUpValidator({ entry }) {
  const { CloudFormationValidatePlugin } = createRequire(entry)("aws-cdk-lib");
  const templatePaths = templatesIn(outdir);
  const stackTemplates = templatePaths.map((templatePath) => ({ templatePath, stackConstructPath: "Standby" }));
  CloudFormationValidatePlugin._singletonInstance().validate({ templatePaths, stackTemplates });
}

/**
 * Blocks until a condition holds. Ends the process if `cdkdctl` has ended, or needs it no longer.
 * @param {Settings} settings
 * @param {() => boolean} isOver
 */
function waitUntil({ parent }, isOver) {
  const never = new Int32Array(new SharedArrayBuffer(4));
  while (!isOver()) {
    try {
      process.kill(parent, 0);
      fs.accessSync(__filename);
    } catch {
      fs.rmSync(__dirname, { recursive: true, force: true });
      process.kill(process.pid, "SIGKILL");
    }
    Atomics.wait(never, 0, 0, 10);
  }
}

/**
 * Asks for a plain `cdk synth`, and does not return. An exit would make CDK print an error.
 * @param {Settings} settings
 */
function giveUp(settings) {
  fs.writeFileSync(beside("outdated"), "");
  waitUntil(settings, () => false);
}

/**
 * Locks the output folder again in the name of the CDK CLI. Returns false if somebody else uses it.
 * @param {string} owner
 */
function lockAgain(owner) {
  try {
    fs.writeFileSync(lockFile, owner, { flag: "wx" });
    return !fs.readdirSync(outdir).some((name) => /^read\..*\.lock$/.test(name));
  } catch {
    return false;
  }
}

/** @param {Settings} settings */
function standBy(settings) {
  // The CLI has locked the output folder, which would keep `cdk diff` in another terminal out for hours.
  const lockOwner = settings.hasCli ? fs.readFileSync(lockFile, "utf8") : undefined;
  if (lockOwner) fs.rmSync(lockFile);
  // With these options, `ts-node` has looked at files of the user already.
  const hasReadTheApp = tsNode && (tsNode.options.files || tsNode.options.require.length > 1);
  // The CLI lacks the account if it would have had to ask for a second factor.
  if (hasReadTheApp || !process.env.CDK_DEFAULT_ACCOUNT) giveUp(settings);

  const classes = usedClasses();
  const inputs = recordInputs(() => {
    tryWhileWaiting(() => readConfiguration(path.resolve(tsNode?.options.project ?? "tsconfig.json")));
    loadLibraries(settings, classes);
  });
  tryWhileWaiting(() => warmUpValidator(settings));
  fs.writeFileSync(beside("waiting"), "");
  waitUntil(settings, mayGoOn);

  const hasNewFiles = [...inputs.files].some(([file, stamp]) => stampOf(file) !== stamp);
  if (hasNewFiles || (lockOwner && !lockAgain(lockOwner))) giveUp(settings);
  process.on("exit", () => {
    // The app may set a variable before its first import of CDK, which has read that variable too early here.
    if ([...inputs.variables].some(([name, value]) => process.env[name] !== value)) giveUp(settings);
    const modules = Object.keys(require.cache).filter((file) => /\/node_modules\/(aws-cdk-lib|constructs)\//.test(file));
    fs.writeFileSync(beside("modules.json"), JSON.stringify(modules));
  });
  fs.writeFileSync(beside("started"), "");
}

// Threads and forks of the app load this file too, and so does the run that follows a lookup of context.
if (isMainThread && !fs.existsSync(beside("started"))) standBy(readJson(beside("settings.json")));
