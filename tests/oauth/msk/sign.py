"""Prints the token that AWS's own signer creates for Amazon MSK at a given time.

sign.py REGION TIME

TIME is written as 20260102T030405Z. The credentials come from AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and
AWS_SESSION_TOKEN.
"""

import os
import sys
from datetime import datetime
from unittest import mock

from aws_msk_iam_sasl_signer import MSKAuthTokenProvider


def main(region: str, time: str) -> None:
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    now = datetime.strptime(time, "%Y%m%dT%H%M%S%z")
    with mock.patch("botocore.auth.get_current_datetime", return_value=now):
        token, _ = MSKAuthTokenProvider.generate_auth_token(region)
    print(token)


main(*sys.argv[1:])
