// Runs the handler of a function on Node.js, as the runtimes `nodejs…` of Lambda do.
//
// The handler is in the current folder, and `_HANDLER` names it. The events come from the Runtime API.

"use strict";

const http = require("node:http");
const https = require("node:https");
const { registerHooks } = require("node:module");
const path = require("node:path");
const { pathToFileURL, urlToHttpOptions } = require("node:url");
const fs = require("node:fs");

const env = process.env;
const agent = new http.Agent({ keepAlive: true });

/**
 * Sends HTTPS requests for the local AWS to the port where it listens, by HTTP.
 *
 * CDK's handlers take only the host and the path from a `ResponseURL`, and send their answer to port 443.
 */
function redirectToLocalAws() {
  const endpoint = new URL(env.AWS_ENDPOINT_URL);
  const send = https.request;
  https.request = function (target, ...rest) {
    const isUrl = typeof target === "string" || target instanceof URL;
    const options = isUrl ? urlToHttpOptions(new URL(target)) : target;
    if ((options.hostname ?? options.host) !== endpoint.hostname) return send.call(https, target, ...rest);
    const more = isUrl && typeof rest[0] === "object" ? rest.shift() : {};
    return http.request({ ...options, ...more, protocol: "http:", port: endpoint.port, agent: undefined }, ...rest);
  };
  https.get = (...parameters) => https.request(...parameters).end();
}

/** Lets `import` find the packages in the folders of `NODE_PATH`, which only `require` does by itself. */
function importFromNodePath() {
  registerHooks({
    resolve(specifier, context, next) {
      try {
        return next(specifier, context);
      } catch (error) {
        if (error.code !== "ERR_MODULE_NOT_FOUND" || /^[./]|^file:/.test(specifier)) throw error;
        return next(pathToFileURL(require.resolve(specifier)).href, context);
      }
    },
  });
}

/** Loads the handler, for example the export `run` of `lib/index.js` for `lib/index.run`. */
async function loadHandler(name) {
  const { dir, base } = path.parse(name);
  const [file, ...exported] = base.split(".");
  const candidates = [".js", ".mjs", ".cjs"].map((extension) => path.resolve(dir, file + extension));
  const found = candidates.find((candidate) => fs.existsSync(candidate));
  if (!found) throw named("Runtime.ImportModuleError", `Error: Cannot find module '${path.join(dir, file)}'`);
  const module = await import(pathToFileURL(found)).catch((error) => {
    const isMissing = String(error.code).endsWith("MODULE_NOT_FOUND");
    throw isMissing ? named("Runtime.ImportModuleError", `Error: ${error.message}`) : error;
  });
  const find = (from) => exported.reduce((value, key) => value?.[key], from);
  const handler = find(module) ?? find(module.default);
  if (typeof handler !== "function") throw named("Runtime.HandlerNotFound", `${name} is undefined or not exported`);
  return handler;
}

function named(name, message) {
  return Object.assign(new Error(message), { name });
}

/** Sends a request to the Runtime API, and returns the headers and the text of the answer. */
function call(method, resource, body) {
  return new Promise((resolve, reject) => {
    const url = `http://${env.AWS_LAMBDA_RUNTIME_API}/2018-06-01/runtime/invocation/${resource}`;
    const request = http.request(url, { method, agent }, (answer) => {
      const chunks = [];
      answer.on("data", (chunk) => chunks.push(chunk));
      answer.on("end", () => resolve({ headers: answer.headers, text: Buffer.concat(chunks).toString() }));
    });
    request.on("error", reject);
    request.end(body);
  });
}

/** Calls the handler, and returns its result. The handler may return a promise, or call a function of `context`. */
async function run(handler, event, context) {
  let end;
  try {
    return await new Promise((resolve, reject) => {
      const callback = (error, result) => (error ? reject(error) : resolve(result));
      Object.assign(context, { done: callback, succeed: resolve, fail: reject });
      // An invocation also ends when nothing is left to do.
      end = () => resolve();
      process.once("beforeExit", end);
      const returned = handler(event, context, callback);
      if (typeof returned?.then === "function") returned.then(resolve, reject);
    });
  } finally {
    process.off("beforeExit", end);
  }
}

function contextOf(headers) {
  const deadline = Number(headers["lambda-runtime-deadline-ms"]);
  return {
    awsRequestId: headers["lambda-runtime-aws-request-id"],
    invokedFunctionArn: headers["lambda-runtime-invoked-function-arn"],
    functionName: env.AWS_LAMBDA_FUNCTION_NAME,
    functionVersion: env.AWS_LAMBDA_FUNCTION_VERSION,
    memoryLimitInMB: env.AWS_LAMBDA_FUNCTION_MEMORY_SIZE,
    logGroupName: env.AWS_LAMBDA_LOG_GROUP_NAME,
    logStreamName: env.AWS_LAMBDA_LOG_STREAM_NAME,
    callbackWaitsForEmptyEventLoop: true,
    getRemainingTimeInMillis: () => deadline - Date.now(),
  };
}

function describe(error) {
  if (!(error instanceof Error)) return { errorType: typeof error, errorMessage: String(error), trace: [] };
  return { errorType: error.name, errorMessage: error.message, trace: (error.stack ?? "").split("\n") };
}

async function main() {
  redirectToLocalAws();
  importFromNodePath();
  // If the handler cannot be loaded, its first invocation fails with the reason.
  let failure;
  const handler = await loadHandler(env._HANDLER).catch((error) => void (failure = error));
  for (;;) {
    const { headers, text } = await call("GET", "next");
    const context = contextOf(headers);
    try {
      if (failure) throw failure;
      const result = await run(handler, JSON.parse(text), context);
      await call("POST", `${context.awsRequestId}/response`, JSON.stringify(result) ?? "null");
    } catch (error) {
      const description = describe(error);
      console.error("ERROR", "Invoke Error", JSON.stringify(description));
      await call("POST", `${context.awsRequestId}/error`, JSON.stringify(description));
      if (failure) process.exit(1);
    }
  }
}

main();
