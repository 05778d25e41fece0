"""Messages hide secrets, and otherwise stay as they are."""

import pytest

from cluster.core.identity.masking import masked

SECRETS = [
    "hct_Ywm1kXHqP5h6FjEQMyk6uWqj2VQpWcZ0S8v9JXo1z3s",
    "Ywm1kXHqP5h6FjEQMyk6uWqj2VQpWcZ0S8v9JXo1z3s",
    "q83vEjRWeJCrze8SNFZ4kKvN7xI0VniQq83vEjRWeJA=",
    "q83v/jRWeJCrze8SNFZ4kKvN7xI0VniQq83v/jRWeJA=",
    "5f0c2d7e9a1b4c3d8e6f7a0b1c2d3e4f",
    "0b1f6a52-6f4e-4c3a-9d0b-3c1a2f5e7d11",
    "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhZGEifQ.c2lnbmF0dXJl",
]


@pytest.mark.parametrize("secret", SECRETS)
def test_tokens_are_hidden_wherever_they_stand(secret):
    for text in (
        f"--auth-file: cannot read {secret}: No such file or directory",
        f"'{secret}' is not a node address",
        f"unrecognized arguments: {secret}",
        f"HYPERCACHE_SEED: {secret!r} is not an address; write host:port",
    ):
        said = masked(text)
        assert secret.removeprefix("hct_") not in said
        assert said.split()[0] in (text.split()[0], "'***'", "'hct_***'")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("'redis://:hunter2@cache:6379/0' is a URL", "'redis://***@cache:6379/0' is a URL"),
        ("'https://ada:pw@c.example' is not a URL", "'https://***@c.example' is not a URL"),
        ("'ada:hunter2@n1:7946' has no host", "'***@n1:7946' has no host"),
        ("no TOML: 'password = hunter2'", "no TOML: 'password = ***'"),
        ("no TOML: 'token=\"hunter2'", "no TOML: 'token= ***'"),
    ],
)
def test_passwords_are_hidden_and_the_rest_is_said(text, said):
    assert masked(text) == said


@pytest.mark.parametrize(
    "text",
    [
        "--tls-cert: cannot read /etc/hypercache/Node1-certificate-2030.pem: No such file",
        "--config: cannot read /tmp/pytest-of-root/pytest-20/test_Files_that_9/node.toml: gone",
        "cannot read certs/Node-1-of-Berlin-2030.pem",
        "--seed: 'ip-10-0-0-12.eu-central-1.compute.internal:7946' is not an address",
        "HYPERCACHE_TLS_CLIENT_AUTH: '' is not one of none, optional, required",
        (
            "line 2 is not valid TOML: 'zone = n1': Invalid value; write strings as in node_id = "
            '"n1"'
        ),
        "[peer] secret_file: a secret is shorter than 32 characters; by: openssl rand -hex 32",
        "tls: make it with ssl.create_default_context(cafile=...) and no purpose",
        "--token: does not contain a token: expected a string without spaces or line breaks",
        "connect needs the address of a node, like 127.0.0.1:7946",
    ],
)
def test_ordinary_messages_stay_as_they_are(text):
    assert masked(text) == text
