// Asks iam-simulate about each call that the emulator has allowed a role of the installation.

import { runSimulation } from "@cloud-copilot/iam-simulate";

export const KINDS = ["permission", "role"];

/** Returns a finding unless IAM knows the action for that resource, and the policies of the role allow it. */
export async function judge({ role, action, resource, region, context }, entries) {
  const { arn, policies } = entries.get(role);
  const ownAccount = arn.split(":")[4];
  // The ARN of a bucket has no account. All buckets in the traffic belong to the installation's.
  const accountId = resource.split(":")[4] || ownAccount;

  const contextVariables = {
    "aws:PrincipalAccount": ownAccount,
    "aws:PrincipalArn": arn,
    "aws:RequestedRegion": region,
    "aws:ResourceAccount": accountId,
    "aws:SecureTransport": "true",
    "s3:ResourceAccount": accountId,
    ...context,
  };
  const simulation = {
    identityPolicies: policies.map((policy, index) => ({ name: `${index}`, policy })),
    serviceControlPolicies: [],
    resourceControlPolicies: [],
    request: { principal: arn, action, resource: { accountId, resource }, contextVariables },
  };
  let response = await runSimulation(simulation, {});
  // iam-simulate does not know all paths of API Gateway. A policy that allows every resource allows these too.
  if (action.startsWith("apigateway:") && response.errors?.message === "no.resource.types") {
    simulation.request.resource.resource = "*";
    response = await runSimulation(simulation, {});
  }

  if (response.overallResult === "Allowed") return undefined;
  const verdict = response.overallResult ?? JSON.stringify(response.errors);
  return { about: `${arn.split("/").at(-1)} calls ${action}`, detail: `${verdict} for ${resource}` };
}

/** Returns a case in which a function that writes state records deletes a user of IAM. */
export function plantFault(cases) {
  const entry = cases.find(({ action, resource }) => action === "s3:PutObject" && resource.includes("cdkd-state-"));
  return { ...entry, action: "iam:DeleteUser", resource: "arn:aws:iam::123456789012:user/somebody" };
}
