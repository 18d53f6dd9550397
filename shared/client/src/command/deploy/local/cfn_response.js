// Takes the place of the module `cfn-response`, which CloudFormation adds to inline code.

exports.SUCCESS = "SUCCESS";
exports.FAILED = "FAILED";

/**
 * @param {Record<string, string>} event
 * @param {{ logStreamName: string, done: () => void }} context
 * @param {string} status
 * @param {unknown} data
 * @param {string} [physicalId]
 * @param {boolean} [noEcho]
 */
exports.send = async (event, context, status, data, physicalId, noEcho) => {
  const { StackId, RequestId, LogicalResourceId, ResponseURL } = event;
  const body = JSON.stringify({
    StackId, RequestId, LogicalResourceId, Status: status, Data: data, NoEcho: Boolean(noEcho),
    PhysicalResourceId: physicalId || context.logStreamName,
    Reason: `The log stream is ${context.logStreamName}.`,
  });
  console.log(`The response is ${noEcho ? status : body}`);
  // An event that was written for a local test need not have an address.
  if (ResponseURL) {
    const sent = fetch(ResponseURL, { method: "PUT", body: Buffer.from(body) });
    await sent.catch((error) => console.log(`It could not be sent: ${error}`));
  }
  context.done();
};
