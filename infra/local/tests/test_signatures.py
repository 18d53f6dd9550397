"""The region of a signature has to be that of the host."""

import http.client
import unittest

import support


class Signatures(unittest.TestCase):
    def test_a_signature_for_another_region_is_refused(self):
        server = support.module_server()
        for region, expected in (("eu-west-1", 200), ("us-east-1", 400)):
            connection = http.client.HTTPConnection("127.0.0.1", server.port, timeout=10)
            self.addCleanup(connection.close)
            credential = f"{support.ACCOUNT}/20260101/{region}/logs/aws4_request"
            connection.request("POST", "/", "{}", {
                "Host": "logs.eu-west-1.amazonaws.com", "X-Amz-Target": "Logs_20140328.DescribeLogGroups",
                "Authorization": f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders=host, Signature=0"})
            self.assertEqual(connection.getresponse().status, expected, region)


if __name__ == "__main__":
    unittest.main()
