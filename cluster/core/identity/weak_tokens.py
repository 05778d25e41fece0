"""Recognises hashes of tokens that anyone could guess, such as `test` or `Password123`."""

from functools import cache
from typing import Final

from cluster.core.identity.proofs import digest_of

_WORDS: Final = """
abc abc123 abcd abcdef access admin administrator alice anonymous api api-key api_key apikey auth
azerty bar baseball batman baz bearer bob cache change-me change_me changeit changeme changethis
charlie client cluster computer correct-horse-battery-staple correcthorsebatterystaple debug default
demo dev develop development donald dragon dummy example fake flower foo foobar football freedom
guest hello helloworld hunter2 hypercache iloveyou insecure internet jesus key letmein local
localhost login love lovely manager master me memcached michael monkey my-secret my-token my_secret
my_token mypassword mysecret mytoken nobody node none nothing null operator p@ssw0rd p@ssword
pass passw0rd passwd password placeholder princess private prod production public pwd qwerty
qwertyuiop qwertz redacted redis replace-me replace_me replaceme root s3cr3t s3cret sample secret
secret-token secret_token secretkey secrets secrettoken sekret server service shadow solo staging
starwars sunshine super superman supersecret superuser sysadmin system temp test test-token
test_token tester testing tests testtoken thisisasecret tmp todo token token1 toor trustno1
undefined user username welcome whatever world x xxx xxxx xxxxxx xxxxxxxx your-token your_token
yourtoken zxcvbn
"""
"""Common passwords, and token placeholders from examples and templates."""
_ENDINGS: Final = ("", "!", "1", "123", "1234")
_NUMBERS: Final = 1000
"""Numbers below this also count as weak tokens."""


@cache
def _digests() -> frozenset[bytes]:
    forms = {form for word in _WORDS.split() for form in (word, word.capitalize(), word.upper())}
    guesses = {f"{form}{ending}" for form in forms for ending in _ENDINGS}
    guesses |= set(map(str, range(_NUMBERS)))
    guesses |= {"1234567890"[:size] for size in range(4, 11)}
    guesses |= {digit * size for digit in "0123456789" for size in range(4, 13)}
    return frozenset(map(digest_of, guesses))


def is_common(digest: bytes) -> bool:
    """Return whether this is the hash of an easily guessed token."""
    return digest in _digests()
