"""Deploys and destroys one stack by executions, and reads what it has afterwards."""

import io
import json
import uuid
import zipfile
from dataclasses import dataclass

from emulator import Emulator

RUN_TIMEOUT_SECONDS = 300


@dataclass(frozen=True)
class Stack:
    emulator: Emulator
    name: str
    region: str

    def deploy(self, step: dict) -> dict:
        bucket = self.emulator.uploads_bucket
        key = f"{uuid.uuid4()}.zip"
        self.emulator.client("s3").put_object(Bucket=bucket, Key=key, Body=self._assembly(step))

        request = {
            "assembly": f"s3://{bucket}/{key}",
            "parameters": {self.name: step.get("parameters", {})},
            # CloudFormation asks for no consent.
            "allowDataLoss": ["**"],
            # Unlike CDK, the API of CloudFormation keeps earlier values only on request.
            "options": {"previousParameters": False, **step.get("options", {})},
        }
        return self._execute("cdkd-deploy", request)

    def destroy(self) -> dict:
        return self._execute("cdkd-destroy", {"stacks": [self.name], "region": self.region})

    def result(self, execution: dict) -> dict:
        """Returns what the result of a run says about this stack."""
        result = self._read(self.emulator.runs_bucket, f"runs/{execution['name']}/result.json")
        return next((row for row in result.get("stacks", []) if row["stack"] == self.name), {})

    def resources(self) -> dict[str, dict]:
        record = self._read(self.emulator.state_bucket, f"cdkd/{self.name}/{self.region}/state.json")
        return record.get("resources", {})

    def live_properties(self, resource: dict) -> dict:
        """Asks the service of a resource, because the state record only has what cdkd meant to deploy."""
        physical_id = resource["physicalId"]
        match resource["resourceType"]:
            case "AWS::SNS::Topic":
                topic = self.emulator.client("sns", self.region).get_topic_attributes(TopicArn=physical_id)
                return {"TopicName": topic["Attributes"]["TopicArn"].split(":")[-1], **topic["Attributes"]}
            case "AWS::SSM::Parameter":
                return self.emulator.client("ssm", self.region).get_parameter(Name=physical_id)["Parameter"]
            case other:
                raise NotImplementedError(f"the properties of {other} cannot be read")

    def _assembly(self, step: dict) -> bytes:
        artifact = {
            "type": "aws:cloudformation:stack",
            "environment": f"aws://{self.emulator.account}/{self.region}",
            "properties": {"templateFile": "template", "tags": step.get("tags", {})},
        }

        assembly = io.BytesIO()
        with zipfile.ZipFile(assembly, "w") as archive:
            archive.writestr("manifest.json", json.dumps({"version": "36.0.0", "artifacts": {self.name: artifact}}))
            archive.writestr("template", step["template"])
        return assembly.getvalue()

    def _execute(self, machine: str, request: dict) -> dict:
        client = self.emulator.client("stepfunctions")
        machine_arn = f"arn:aws:states:{self.emulator.region}:{self.emulator.account}:stateMachine:{machine}"
        started = client.start_execution(stateMachineArn=machine_arn, name=str(uuid.uuid4()), input=json.dumps(request))

        self.emulator.control(f"ended/{RUN_TIMEOUT_SECONDS}/{started['executionArn']}")
        execution = client.describe_execution(executionArn=started["executionArn"])
        if execution["status"] not in ("SUCCEEDED", "FAILED"):
            raise TimeoutError(f"{machine} is {execution['status']}")
        return execution

    def _read(self, bucket: str, key: str) -> dict:
        client = self.emulator.client("s3")
        try:
            return json.load(client.get_object(Bucket=bucket, Key=key)["Body"])
        except client.exceptions.NoSuchKey:
            return {}
