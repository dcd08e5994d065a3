"""aws.py HOST PORT: AWS KMS and STS, simulated by moto, which checks signatures and permissions.

It serves HTTPS with server.crt and server.key, and writes the ARNs of two keys and a role, and the role's credentials, to aws.json.
While the file `refusing` exists, the key is disabled. While `down` exists, KMS returns 503.
"""

import base64
import json
import sys
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec, utils
from cryptography.hazmat.primitives.hashes import SHA256, SHA384
from moto import settings
from moto.core.exceptions import JsonRESTError
from moto.iam.models import iam_backends
from moto.kms.models import kms_backends
from moto.kms.responses import KmsResponse
from moto.server import main
from moto.sts.models import sts_backends
from moto.sts.responses import TokenResponse
from werkzeug.exceptions import ServiceUnavailable

ACCOUNT, REGION = "123456789012", "eu-west-1"


def sign(response: KmsResponse) -> str:
    """Signs as KMS does. moto's own implementation hashes the digest a second time, and signs even with a disabled key."""
    if Path("down").exists():
        raise ServiceUnavailable
    if Path("refusing").exists():
        raise JsonRESTError("DisabledException", "the key is disabled")
    request = json.loads(response.body)
    private_key = response.kms_backend.describe_key(request["KeyId"]).private_key.private_key
    assert (request["MessageType"], request["SigningAlgorithm"]) == ("DIGEST", f"ECDSA_SHA_{private_key.key_size}")
    digest = {256: SHA256(), 384: SHA384()}[private_key.key_size]
    signature = private_key.sign(base64.b64decode(request["Message"]), ec.ECDSA(utils.Prehashed(digest)))
    return json.dumps({"Signature": base64.b64encode(signature).decode()})


def check_web_identity(response: TokenResponse, _resource: str) -> None:
    """Checks the web identity token's audience, as STS does. moto would ignore the token and require a signed request instead."""
    claims = response.querystring["WebIdentityToken"][0].split(".")[1]
    assert json.loads(base64.urlsafe_b64decode(claims + "=="))["aud"] == ["sts.amazonaws.com"]


KmsResponse.sign = sign
TokenResponse._authenticate_and_authorize_normal_action = check_web_identity
settings.INITIAL_NO_AUTH_ACTION_COUNT = 0

key = kms_backends[ACCOUNT][REGION].create_key(None, "SIGN_VERIFY", "ECC_NIST_P384", "", None)
p256_key = kms_backends[ACCOUNT][REGION].create_key(None, "SIGN_VERIFY", "ECC_NIST_P256", "", None)
iam = iam_backends[ACCOUNT]["aws"]
role = iam.create_role("gatepass", "{}", "/", None, "", [], None)
permissions = {"Effect": "Allow", "Action": ["kms:Sign", "kms:GetPublicKey"], "Resource": "*"}
iam.put_role_policy("gatepass", "sign", json.dumps({"Version": "2012-10-17", "Statement": [permissions]}))
role_session = sts_backends[ACCOUNT]["aws"].assume_role(REGION, "pod", role.arn, None, 3600, None)
credentials = {
    "AccessKeyId": role_session.access_key_id,
    "SecretAccessKey": role_session.secret_access_key,
    "Token": role_session.session_token,
}
Path("aws.json").write_text(
    json.dumps({"key": key.arn, "p256Key": p256_key.arn, "role": role.arn, "credentials": credentials})
)
main(["--host", sys.argv[1], "--port", sys.argv[2], "--ssl-cert", "server.crt", "--ssl-key", "server.key"])
