#!/usr/bin/env python3
"""Stands in for every function of cdkd. It gives the answers in the script of the execution, or else the usual ones.
Like the real functions, it returns a run or a stack with the digests of the documents that it has written. Here
each call writes one document.

A script maps "function", "function action" or "function action Stack" to a list of answers, one for each call. The
last answer repeats. A field that is null is left out of the usual answer, and {"raise": [type, message]} fails the
call. "users" in the script maps a stack to those whose records import from it. The actions "wait" and "signal" work as
the real ones, with files in the place of documents.

The input of an execution may also contain the "levels" of the run. Without them there is only the stack Web.
"publish" is what rewrite-template answers, and "publishOnly" and "cloudFormationStacks" what read-assembly answers.

This program speaks the Runtime API itself, because a managed runtime of the emulator has one error type for all
failures.
"""

import hashlib
import hmac
import json
import os
import tempfile
import time
import urllib.error
import urllib.request

WEB = {"stack": "Web", "region": "us-east-1", "needs": []}


def usual(function, action, event, run):
    levels = event.get("input", {}).get("levels", [[WEB]])
    if function == "read-assembly":
        given = event.get("input", {})
        run = {**run, "publish": given.get("publish", [])}
        return {"run": written(run, function), "levels": levels, "publishOnly": given.get("publishOnly", False),
                "cloudFormationStacks": given.get("cloudFormationStacks", []),
                "notices": ["read"], "warnings": []}
    if function == "rewrite-template":
        return {"run": written(run, function), "publish": run["publish"], "stacks": [], "notices": ["read", "rewritten"], "warnings": []}
    if function == "adopt":
        return {"status": "done", "run": run}
    if function in ("drift", "scrub"):
        return of_search(action, event, run)
    if function == "publish-assets":
        return {"done": True, "published": 2, "skipped": 1, "left": 0, "stacks": []}
    if action in ("wait", "signal"):
        return take_turns({**event, **event.get("turn", {})}, run)
    if "stack" in event:
        stack = written(event["stack"], f"{function} {action}".strip())
        return {**of_stack(function, action, event, run), "stack": stack}
    if action == "release":
        return {}
    if action == "survey":
        return {"done": True, "run": run}
    if action == "check":
        return {"run": run}
    if action == "prepare":
        return {"run": written(run, "prepare")}
    if action == "begin":
        stacks = event.get("stacks") or [place(stack) for level in levels for stack in level]
        stacks = [{"ref": written({**stack, "nonce": f"nonce of {stack['stack']}"}, "begin")} for stack in stacks]
        answer = {"run": run, "stacks": stacks, "recover": False, "wait": 0}
        if "stacks" not in event:
            return {**answer, "levels": levels}
        users = run.get("script", {}).get("users", {})
        for stack in stacks:
            name, region = stack["ref"]["stack"], stack["ref"]["region"]
            stack["rank"] = rank(name, users)
            stack["users"] = [f"{user}/{region}" for user in users.get(name, [])]
        return answer
    if action == "finish" and event["error"]:
        return failed(action, event["error"], {"stacks": event["rows"]})
    if action == "abort":
        return failed(action, event["error"], {})
    if action == "finish":
        return {"answer": {"outcome": run["operation"], "stacks": event["rows"]}}
    return {"answer": {"outcome": "planned", "stacks": event["stacks"]}}


def take_turns(event, run):
    def path(kind, stack):
        return os.path.join(tempfile.gettempdir(), f"{run['name']} {event['phase']} {kind} {stack.replace('/', ' ')}")

    def read(kind, stack):
        try:
            with open(path(kind, stack)) as file:
                return json.load(file)
        except FileNotFoundError:
            return None

    own = f"{event['stack']['stack']}/{event['stack']['region']}"
    with open(path("new", own), "w") as file:
        json.dump(event, file)
    os.rename(path("new", own), path(event["action"], own))
    for waiter in filter(None, (read("wait", stack) for stack in event.get("followers", [own]))):
        before = [(read("signal", stack) or {}).get("succeeded") for stack in waiter["after"]]
        if False in before or None not in before:
            resume(waiter["token"], {"go": False not in before})
    return {}


def signed(headers, body):
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    headers = {**headers, "host": os.environ["AWS_ENDPOINT_URL"].split("/")[2], "x-amz-date": now,
               "x-amz-security-token": os.environ["AWS_SESSION_TOKEN"]}
    names, scope = ";".join(sorted(headers)), f"{now[:8]}/us-east-1/states/aws4_request"
    lines = [f"{name}:{value}" for name, value in sorted(headers.items())]
    request = "\n".join(["POST", "/", "", *lines, "", names, hashlib.sha256(body).hexdigest()])
    text = "\n".join(["AWS4-HMAC-SHA256", now, scope, hashlib.sha256(request.encode()).hexdigest()])
    key = f"AWS4{os.environ['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in [*scope.split("/"), text]:
        key = hmac.digest(key, part.encode(), "sha256")
    fields = f"Credential={os.environ['AWS_ACCESS_KEY_ID']}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return {**headers, "authorization": f"AWS4-HMAC-SHA256 {fields}"}


def resume(token, output):
    body = json.dumps({"taskToken": token, "output": json.dumps(output)}).encode()
    target = {"x-amz-target": "AWSStepFunctions.SendTaskSuccess", "content-type": "application/x-amz-json-1.0"}
    headers = signed(target, body)
    try:
        urllib.request.urlopen(urllib.request.Request(os.environ["AWS_ENDPOINT_URL"], body, headers)).close()
    except urllib.error.HTTPError as error:
        if b"TaskDoesNotExist" not in (said := error.read()):
            raise Failure("AccessDenied", said.decode()) from None


def of_search(action, event, run):
    if action == "list":
        return {"run": run, "batches": [{"run": run, "batch": batch, "digest": "d"} for batch in (0, 1)]}
    return {**event, "status": "done"} if action in ("check", "examine") else {"answer": {"outcome": "clean"}}


def of_stack(function, action, event, run):
    if function == "provision":
        return {"status": "done", "deletes": 0}
    if action == "publish":
        return {}
    if action == "commit":
        outcome = "destroyed" if run["operation"] == "destroy" else "deployed"
        counts = {"create": 12, "update": 3, "replace": 0, "delete": 1, "none": 84}
        if not event.get("cleaned", True):
            outcome = "deletesPending"
        return {"row": {**place(event["stack"]), "outcome": outcome, "counts": counts}}
    if action == "abort":
        return {**failed(action, event["error"], {}), "outcome": "rolledBack"}
    return {"outcome": "changes", "applies": 1, "deletes": 0, "held": False}


def failed(action, error, details):
    cause = explain(**error)
    cause = {**cause, "details": {**cause["details"], f"told by {action}": True, **details}}
    return {"error": error["Error"], "cause": json.dumps(cause, separators=(",", ":"))}


def written(subject, name):
    """Returns a run or a stack with one more document. A digest has 64 characters."""
    documents = subject.get("documents", {})
    return {**subject, "documents": {**documents, name: f"{len(documents):064}"}}


def rank(stack, users):
    return max((1 + rank(user, users) for user in users.get(stack, [])), default=0)


def explain(Error, Cause):
    """Returns the documented cause from what Step Functions caught."""
    try:
        cause = json.loads(Cause)
        return json.loads(cause["errorMessage"]) if "errorMessage" in cause else cause
    except ValueError:
        return {"code": Error, "message": Cause, "hint": None, "details": {}}


def place(stack):
    return {"stack": stack["stack"], "region": stack["region"]}


class Failure(Exception):
    """A call that fails with this type and message."""


def handle(function, event):
    action = event.get("action", "")
    run = event.get("run") or {
        "execution": event["execution"],
        "name": event["name"],
        "operation": "destroy" if action else "deploy",
        "dryRun": event["input"].get("dryRun", False),
        "script": event["input"].get("script", {}),
    }
    keys = [" ".join(filter(None, [function, action, stack])) for stack in (event.get("stack", {}).get("stack"), None)]
    key = next((key for key in keys if key in run.get("script", {})), None)
    answer = {}
    if key:
        answers = run["script"][key]
        answer = answers[min(earlier_calls(run["name"], keys[0]), len(answers) - 1)]
    if "raise" in answer:
        raise Failure(*answer["raise"])
    answer = {**usual(function, action, event, run), **answer}
    return {name: value for name, value in answer.items() if value is not None}


def earlier_calls(run, key):
    """Counts calls in a file, because several processes serve stacks that are deployed at the same time."""
    with open(os.path.join(tempfile.gettempdir(), f"{run} {key}"), "ab") as calls:
        calls.write(b".")
        return calls.tell() - 1


def main():
    base = f"http://{os.environ['AWS_LAMBDA_RUNTIME_API']}/2018-06-01/runtime/invocation"
    function = os.environ["AWS_LAMBDA_FUNCTION_NAME"].removeprefix("stub-")
    while True:
        with urllib.request.urlopen(f"{base}/next") as response:
            call = response.headers["Lambda-Runtime-Aws-Request-Id"]
            event = json.load(response)
        try:
            end, answer = "response", handle(function, event)
        except Failure as failure:
            kind, message = failure.args
            end, answer = "error", {"errorType": kind, "errorMessage": message}
        urllib.request.urlopen(f"{base}/{call}/{end}", json.dumps(answer).encode()).close()


main()
