"""A serializer: values are stored as CBOR, which programs in other languages can read."""

import cbor2


class CborValues:
    """Writes canonical CBOR, so that the order of a dict does not change its bytes."""

    def dumps(self, value: object) -> bytes:
        """Encode a value."""
        return cbor2.dumps(value, canonical=True)

    def loads(self, data: bytes) -> object:
        """Decode a value."""
        return cbor2.loads(data)
