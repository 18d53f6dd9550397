"""Each error in the model of an action that cdkd calls directly is listed as retried or as final."""

import unittest
from pathlib import Path

import botocore.loaders
import botocore.model

SERVICES = Path(__file__).resolve().parents[3] / "shared/core/src/direct_calls"


class ServiceErrors(unittest.TestCase):
    def test_every_error_is_listed(self):
        rows = [line.split() for line in (SERVICES / "errors.txt").read_text().splitlines() if line[0] != "#"]
        listed = {(service, code) for service, _, *codes in rows for code in codes}
        lines = [line for file in (SERVICES / "snapshots").glob("*.snap")
                 for line in file.read_text().split("---\n", 2)[2].splitlines() if line and line[0] not in "#="]
        actions = {tuple(line.split(" ")[:2]) for line in lines}
        loader = botocore.loaders.Loader()
        models = {service: botocore.model.ServiceModel(loader.load_service_model(service.lower(), "service-2"))
                  for service, _ in actions}
        errors = {(service, error.error_code) for service, action in actions
                  for error in models[service].operation_model(action).error_shapes}
        self.assertEqual(errors, listed)


if __name__ == "__main__":
    unittest.main()
