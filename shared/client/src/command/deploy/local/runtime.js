// Takes one event from the Runtime API, and hands it to the handler of a function on Node.js.

const fs = require("fs");
const http = require("http");
const path = require("path");
const { pathToFileURL } = require("url");

const { env } = process;
const failure = (name, message) => Object.assign(new Error(message), { name });

const call = (route, body) =>
  new Promise((resolve, reject) => {
    const url = `http://${env.AWS_LAMBDA_RUNTIME_API}/2018-06-01/runtime/${route}`;
    const request = http.request(url, { method: body === undefined ? "GET" : "POST", agent: false }, async (response) =>
      resolve({ headers: response.headers, text: Buffer.concat(await response.toArray()).toString() }));
    request.on("error", reject).end(body);
  });

/** The handler is written as `folder/file.name`, and the name may have further parts. */
async function load() {
  const [file, ...names] = path.basename(env._HANDLER).split(".");
  const base = path.resolve(path.dirname(env._HANDLER), file);
  const found = [".js", ".mjs", ".cjs"].map((ending) => base + ending).find((it) => fs.existsSync(it));
  if (!found) throw failure("Runtime.ImportModuleError", `There is no module for the handler ${env._HANDLER}`);
  const loaded = await import(pathToFileURL(found));
  const within = (root) => names.reduce((value, name) => value?.[name], root);
  const handler = within(loaded) ?? within(loaded.default);
  if (typeof handler !== "function") throw failure("Runtime.HandlerNotFound", `${env._HANDLER} is not an exported function`);
  return handler;
}

async function main() {
  let route = "init";
  try {
    const handler = await load();
    const { headers, text } = await call("invocation/next");
    const context = {
      awsRequestId: headers["lambda-runtime-aws-request-id"],
      invokedFunctionArn: headers["lambda-runtime-invoked-function-arn"],
      functionName: env.AWS_LAMBDA_FUNCTION_NAME,
      functionVersion: env.AWS_LAMBDA_FUNCTION_VERSION,
      memoryLimitInMB: env.AWS_LAMBDA_FUNCTION_MEMORY_SIZE,
      logGroupName: `/aws/lambda/${env.AWS_LAMBDA_FUNCTION_NAME}`,
      logStreamName: "local",
      callbackWaitsForEmptyEventLoop: true,
      getRemainingTimeInMillis: () => headers["lambda-runtime-deadline-ms"] - Date.now(),
    };
    route = `invocation/${context.awsRequestId}`;
    const result = await new Promise((resolve, reject) => {
      const done = (error, value) => (error ? reject(error) : resolve(value));
      Object.assign(context, { done, succeed: resolve, fail: reject });
      process.on("unhandledRejection", (reason) => reject(failure("Runtime.UnhandledPromiseRejection", `${reason}`)));
      // Without a promise, a handler is done when nothing is left to do.
      let outcome = [];
      process.once("beforeExit", () => done(...outcome));
      const callback = (...given) => (given[0] || !context.callbackWaitsForEmptyEventLoop ? done(...given) : (outcome = given));
      handler(JSON.parse(text), context, callback)?.then?.(resolve, reject);
    });
    await call(`${route}/response`, JSON.stringify(result) ?? "null");
  } catch (error) {
    const trace = error?.stack?.split("\n");
    await call(`${route}/error`, JSON.stringify({ errorType: error?.name ?? "Error", errorMessage: error?.message ?? `${error}`, trace }));
  }
}

main();
