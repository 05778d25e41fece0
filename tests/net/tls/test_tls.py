"""TLS between two sides: accepted certificates, and the errors of both sides for others."""

import functools
import os
import re
import socket
import ssl
import subprocess
from pathlib import Path

import attrs
import pytest
import trio

from cluster.errors import ConfigError, ConnectionLost
from cluster.net.tls.certificates import Certificates
from cluster.net.tls.files import FILE_BYTES_MAX, TlsFiles
from cluster.net.tls.plain_connections import REMEMBERED_S, PlainConnections
from cluster.net.tls.session import TlsFailed, TlsSession
from cluster.net.tls.trust import ClientTrust
from cluster.net.websocket.accepted_opening import TLS_BEGINS, WITH_TLS
from cluster.net.websocket.transport import WebSocketTransport
from tests.kit.certificates import LONG_AGO, Office
from tests.net.worlds import DIAL_S, LIMITS, TEST_TIMEOUT_S, echo

TLS_PAGE = Path(__file__).parents[3] / "docs" / "security.md"


@pytest.fixture
def office(tmp_path):
    """A certificate authority."""
    return Office(tmp_path / "office")


@pytest.fixture
def stranger(tmp_path):
    """A second certificate authority, unrelated to `office`."""
    return Office(tmp_path / "stranger")


async def meet(certificates, trust, host="127.0.0.1"):
    """Dial a server that has `certificates` from a client that has `trust`; None means no TLS.

    Returns the client's error or "", the server's errors, and the names in the client certificate
    of each accepted connection. So `("", [], [()])` is a success without a client certificate.
    """
    errors, names = [], []

    async def handle(connection):
        names.append(connection.certificate_names)
        await echo(connection)

    server = WebSocketTransport(
        LIMITS, on_error=lambda _, error: errors.append(str(error)), certificates=certificates
    )
    with trio.fail_after(TEST_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            bound = await nursery.start(functools.partial(server.serve, "127.0.0.1:0", handle))
            address = f"{host}:{bound.rpartition(':')[2]}"
            client = WebSocketTransport(LIMITS, trust=trust)
            told = ""
            try:
                async with client.dial(address, timeout_s=DIAL_S) as connection:
                    await connection.send(b"hello")
                    assert await connection.receive() == b"hello"
            except ConnectionLost as lost:
                told = str(lost).replace(address, "NODE")
            while server._listener._open or server._listener._leaving:  # noqa: ASYNC110 - as it ends
                await trio.sleep(0.005)
            nursery.cancel_scope.cancel()
    return told, errors, names


@pytest.mark.slow
async def test_both_sides_prove_who_they_are(office):
    node, peer = (
        office.files("n1"),
        office.files("n2", ["localhost", "n2.example"], common_name="n2"),
    )
    told, errors, names = await meet(Certificates(node, "required"), Certificates(peer, "none"))
    assert (told, errors) == ("", [])
    assert names == [("localhost", "n2.example", "n2")]


async def test_a_client_without_an_optional_certificate_connects_with_no_names(office):
    told, errors, names = await meet(
        Certificates(office.files(), "optional"), ClientTrust(office.ca)
    )
    assert (told, errors, names) == ("", [], [()])


async def refused(certificates, trust, host="127.0.0.1"):
    """Check that the connection fails; return the client's error and the server's."""
    told, errors, names = await meet(certificates, trust, host)
    assert not names
    assert len(errors) == 1
    return told, errors[0]


async def test_the_name_that_was_dialled_counts(office):
    files = office.files(names=["n1.example"])
    told, error = await refused(Certificates(files, "none"), ClientTrust(office.ca))
    assert told == (
        "cannot connect to NODE: its certificate is not valid for 127.0.0.1: connect using a name "
        "in the certificate, or add this name to it (--advertise sets the name that a node "
        "announces)"
    )
    assert error == (
        "it rejects our certificate, which may not be for the name or address that it dialled"
    )


@pytest.mark.parametrize("host", ["n1.example.", "cache.xn--p1ai", "n" * 63, f"n1.{'a' * 63}"])
async def test_any_valid_name_leads_to_a_node(office, monkeypatch, host):
    resolve = socket.getaddrinfo

    def getaddrinfo(name, *details, **options):
        found = "127.0.0.1" if name in (host, host.encode()) else name
        return resolve(found, *details, **options)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    files = office.files(names=[host.removesuffix(".")], common_name="n1")
    assert await meet(Certificates(files, "none"), ClientTrust(office.ca), host) == ("", [], [()])
    assert await meet(None, None, host) == ("", [], [()])


async def test_a_certificate_that_has_expired(office):
    files = office.files(not_before=LONG_AGO, not_after=LONG_AGO)
    certificates = Certificates(files, "none")
    assert "has expired" in certificates.current.why_rejected
    told, error = await refused(certificates, ClientTrust(office.ca))
    assert told.endswith("its certificate, or that of an issuing authority, has expired")
    assert error == "it says that our certificate has expired"


async def test_an_authority_that_nobody_knows(office, stranger):
    told, error = await refused(Certificates(office.files(), "none"), ClientTrust(stranger.ca))
    assert told.endswith("is signed by an authority that is not trusted here: check the CA file")
    assert error.startswith("it does not trust the authority that signed our certificate")


async def test_no_client_certificate_where_one_is_required(office):
    told, error = await refused(Certificates(office.files(), "required"), ClientTrust(office.ca))
    assert told.endswith("it requires a client certificate, and none was sent")
    assert error == "it sent no client certificate, and one is required"


async def test_the_client_certificate_of_a_stranger(office, stranger):
    context = ssl.create_default_context(cafile=office.ca)
    theirs = stranger.files("client")
    context.load_cert_chain(theirs.cert, theirs.key)
    told, error = await refused(Certificates(office.files(), "required"), ClientTrust(context))
    assert told.endswith("add that authority to its CA file")
    assert error.endswith("is signed by an authority that is not trusted here: check the CA file")


def of_the_manual(directory, without=""):
    """Create certificate files by the commands in the manual, leaving out the text `without`."""
    page = TLS_PAGE.read_text()
    [commands] = re.findall(r"^new=.*?(?=^```$)", page, re.MULTILINE | re.DOTALL)
    assert without in commands
    command = ["bash", "-euc", commands.replace(without, "")]
    subprocess.run(command, cwd=directory, check=True, capture_output=True)
    return TlsFiles(*(str(directory / name) for name in ("n1.pem", "n1.key", "ca.pem")))


def strict(ca):
    """Return a trust with the strict checks that `ssl.create_default_context` has since Python
    3.13.
    """
    context = ssl.create_default_context(cafile=ca)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    return ClientTrust(context)


@pytest.mark.slow
async def test_certificates_of_the_manual(tmp_path):
    files = of_the_manual(tmp_path)
    certificates = Certificates(files, "required")
    assert await meet(certificates, certificates) == ("", [], [("n1.example", "127.0.0.1", "n1")])
    assert await meet(Certificates(files, "none"), strict(files.ca)) == ("", [], [()])


@pytest.mark.slow
async def test_an_authority_that_does_not_say_what_its_key_is_for(tmp_path):
    files = of_the_manual(tmp_path, without="-addext keyUsage=critical,keyCertSign,cRLSign")
    certificates = Certificates(files, "none")
    assert await meet(certificates, ClientTrust(files.ca)) == ("", [], [()])
    told, _ = await refused(certificates, strict(files.ca))
    assert told.endswith(
        "its CA certificate lacks the keyUsage extension, which Python requires: "
        "create a new one, or pass its file path instead of a context"
    )


async def test_plain_text_at_a_port_with_tls(office):
    told, error = await refused(Certificates(office.files(), "none"), None)
    assert told == (
        "cannot connect to NODE: refused: This port requires TLS: use `tls` in a Python client, "
        "--tls-ca in a command, --tls-cert on a node, or https"
    )
    assert error.startswith("it does not use TLS, but this port requires it")


async def test_tls_at_a_port_without(office):
    told, error = await refused(None, ClientTrust(office.ca))
    assert told.startswith("cannot connect to NODE: it does not use TLS")
    assert error.startswith("it uses TLS, but this port does not")


# ------------------------------------------------------------------------- on the way to TLS


async def plain_sides_or_error(accepting, dialling):
    """Connect two nodes that have these certificates; None means a node without TLS.

    Returns the sides that have noted a connection without TLS, or the text of the dial's error.
    """
    server = WebSocketTransport(LIMITS, on_error=lambda *_: None, certificates=accepting)
    client = WebSocketTransport(LIMITS, trust=dialling, certificates=dialling)
    with trio.fail_after(TEST_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            bound = await nursery.start(functools.partial(server.serve, "127.0.0.1:0", echo))
            try:
                async with client.dial(bound, timeout_s=DIAL_S) as connection:
                    await connection.send(b"hello")
                    assert await connection.receive() == b"hello"
            except ConnectionLost as lost:
                return str(lost)
            finally:
                nursery.cancel_scope.cancel()
    nodes = {"accepting": accepting, "dialling": dialling}
    return [name for name, node in nodes.items() if node and node.plain and node.plain.hosts()]


@pytest.mark.slow
async def test_a_node_on_its_way_to_tls_talks_to_those_before_and_behind_it(office):
    changing = functools.partial(Certificates, office.files(), takes_plain=True)
    strict = functools.partial(Certificates, office.files(), "required")
    assert await plain_sides_or_error(None, changing("required")) == ["dialling"]
    assert await plain_sides_or_error(changing("required"), None) == ["accepting"]
    assert await plain_sides_or_error(changing("required"), changing("required")) == []
    assert await plain_sides_or_error(strict(), changing("required")) == []
    assert await plain_sides_or_error(changing("required"), strict()) == []


@pytest.mark.slow
async def test_a_certificate_that_nobody_would_take_shows_before_it_matters(office, stranger):
    """In permissive mode such nodes continue without TLS; a strict one reports the problem."""
    wrong = functools.partial(Certificates, office.files("wrong", names=["n1.example"]))
    well = functools.partial(Certificates, office.files())
    both = ["accepting", "dialling"]
    assert (
        await plain_sides_or_error(wrong("none", takes_plain=True), well("none", takes_plain=True))
        == both
    )
    foreign = Certificates(
        attrs.evolve(stranger.files(), ca=str(office.ca)), "none", takes_plain=True
    )
    assert await plain_sides_or_error(well("required", takes_plain=True), foreign) == both
    told = await plain_sides_or_error(wrong("none"), well("none", takes_plain=True))
    assert "its certificate is not valid for 127.0.0.1" in told


async def test_a_strict_node_cannot_be_downgraded_to_plain_text(office):
    """A server that claims to have no TLS, or comes without, receives only TLS data."""
    heard = []

    async def pretend(stream):
        async with stream:
            heard.append(await stream.receive_some(1))
            await stream.send_all(WITH_TLS.answer)

    strict = Certificates(office.files(), "none")
    transport = WebSocketTransport(trust=strict, certificates=strict)
    async with trio.open_nursery() as nursery:
        [listener] = await nursery.start(
            functools.partial(trio.serve_tcp, pretend, 0, host="127.0.0.1")
        )
        address = f"127.0.0.1:{listener.socket.getsockname()[1]}"
        for _ in range(2):
            with pytest.raises(ConnectionLost, match="it does not use TLS"):
                async with transport.dial(address, timeout_s=DIAL_S):
                    pass
        nursery.cancel_scope.cancel()
    assert heard == [TLS_BEGINS[:1]] * 2
    assert "requires TLS" in await plain_sides_or_error(strict, None)


@attrs.define(eq=False)
class NamedStream:
    """A connection with known facts."""

    remote: str
    is_closed: bool = False


async def test_hosts_without_tls_are_remembered_for_a_while(autojump_clock):
    plain = PlainConnections()
    stream = NamedStream("10.0.0.5:1234")
    plain.add_accepted(stream)
    await trio.sleep(2 * REMEMBERED_S)
    assert plain.hosts() == ["10.0.0.5"]
    stream.is_closed = True
    assert plain.hosts() == []
    plain.add_dialled(stream, "10.0.0.5:7946", "it has none")
    assert plain.hosts() == ["10.0.0.5"]
    await trio.sleep(REMEMBERED_S + 1)
    assert plain.hosts() == []


# ------------------------------------------------------------------------------------------ files


def complaint(files, client_auth="none"):
    """Return the text of the error with which these files are refused."""
    with pytest.raises(ConfigError) as refusal:
        Certificates(files, client_auth)
    return str(refusal.value)


def test_a_file_that_cannot_be_used_is_named(office, tmp_path):
    files, other = office.files(), office.files("other")
    nothing = tmp_path / "nothing"
    text = tmp_path / "text"
    text.write_text("no certificate")
    change = functools.partial(attrs.evolve, files)
    assert complaint(change(cert=str(nothing))) == (
        f"--tls-cert: cannot read {nothing}: No such file or directory"
    )
    assert complaint(change(ca=str(text))) == f"--tls-ca: {text} holds no certificates in PEM form"
    assert complaint(change(cert=str(text))) == (
        f"--tls-cert: {text} holds no certificate in PEM form"
    )
    assert complaint(change(key="")) == (
        f"--tls-cert: {files.cert} holds no private key in PEM form; "
        "name the file that does with --tls-key"
    )
    assert complaint(change(key=other.key)) == (
        f"--tls-key: the key in {other.key} does not match the certificate in {files.cert}"
    )


def test_a_passphrase_in_place_of_a_file_is_not_repeated(office):
    files = attrs.evolve(office.files("node", ["127.0.0.1"]), key="hunter2")
    with pytest.raises(ConfigError) as caught:
        Certificates(files, "none")
    assert str(caught.value).startswith("--tls-key: cannot read the file that it names: No such")


def test_a_name_that_is_no_text_is_a_reason_to_refuse_a_certificate():
    class Odd:
        def getpeercert(self):
            return b"m\xfcnchen.example".decode()

    session = TlsSession(ssl.create_default_context(), "n1.example")
    session._tls = Odd()
    with pytest.raises(TlsFailed, match="a name that is not valid UTF-8"):
        _ = session.certificate


@pytest.mark.slow
def test_a_key_with_a_passphrase_is_refused_and_nobody_asked(office, tmp_path):
    files, sealed = office.files(), tmp_path / "sealed.key"
    command = ["openssl", "rsa", "-aes256", "-passout", "pass:secret", "-in", files.key]
    if "EC PRIVATE" in Path(files.key).read_text():
        command[1] = "ec"
    subprocess.run([*command, "-out", sealed], check=True, capture_output=True)
    assert "needs a passphrase" in complaint(attrs.evolve(files, key=str(sealed)))


def test_certificate_and_key_may_share_a_file(office, tmp_path):
    files, both = office.files(), tmp_path / "both.pem"
    both.write_text(Path(files.key).read_text() + Path(files.cert).read_text())
    assert not Certificates(TlsFiles(cert=str(both), ca=files.ca), "required").current.why_rejected


@pytest.mark.parametrize(
    ("encoding", "end"), [("utf-8", "\r"), ("utf-8-sig", "\r\n"), ("utf-16", "\r\n")]
)
def test_files_are_read_however_an_editor_saves_them(office, encoding, end):
    files = office.files()
    for path in map(Path, files.paths if hasattr(os, "memfd_create") else [files.ca]):
        path.write_text(f"# für alle\n{path.read_text()}", encoding, newline=end)
    assert not Certificates(files, "required").current.why_rejected


def test_a_file_that_cannot_be_decoded_is_named(office):
    files = office.files()
    Path(files.ca).write_text(f"# für alle\n{Path(files.ca).read_text()}", "latin-1")
    with pytest.raises(ConfigError, match=r"ca\.pem .* save it as UTF-8"):
        Certificates(files, "required")


def test_an_oversized_file_is_refused_rather_than_read_in_part(office):
    files = office.files()
    whole = Path(files.ca).read_text()
    Path(files.ca).write_text(whole + "\n" * FILE_BYTES_MAX + whole)
    with pytest.raises(ConfigError, match="larger than"):
        Certificates(files, "required")


def test_half_a_file_changes_nothing(office):
    files = office.files()
    certificates = Certificates(files, "required")
    before = certificates.current.websocket
    whole = Path(files.ca).read_text()
    Path(files.ca).write_text(whole + whole[:200])
    with pytest.raises(ConfigError, match="is incomplete"):
        certificates.reload()
    office.files("new", names=["new.example"])
    Path(files.ca).write_text(whole)
    Path(files.cert).write_text((office.directory / "new.pem").read_text())
    with pytest.raises(ConfigError, match="does not match the certificate"):
        certificates.reload()
    assert certificates.current.websocket is before
    Path(files.key).write_text((office.directory / "new.key").read_text())
    certificates.reload()
    assert certificates.current.names[0] == "new.example"
    assert certificates.current.websocket is not before


def test_a_reload_refuses_certificates_that_other_nodes_would_reject(office, stranger):
    files = office.files()
    certificates = Certificates(files, "none")
    Path(files.ca).write_bytes(stranger.ca.read_bytes())
    with pytest.raises(ConfigError, match="other nodes would reject"):
        certificates.reload()
    assert certificates.current.names == ("127.0.0.1", "localhost")


@pytest.mark.slow
async def test_an_authority_is_replaced_step_by_step(office, stranger):
    """First both authorities in one file, then new certificates, then the new authority alone."""
    files = [office.files(name) for name in ("n1", "n2")]
    files = [
        attrs.evolve(each, ca=str(office.directory / f"{number}-ca.pem"))
        for number, each in enumerate(files)
    ]

    def trust(each, *offices):
        Path(each.ca).write_bytes(b"".join(known.ca.read_bytes() for known in offices))

    for each in files:
        trust(each, office)
    nodes = [Certificates(each, "required") for each in files]

    async def change(step):
        for node, each in zip(nodes, files, strict=True):
            step(each)
            node.reload()
            for one, other in (nodes, nodes[::-1]):
                told, errors, _ = await meet(one, other)
                assert (told, errors) == ("", [])

    def renew(each):
        new = stranger.files("new")
        Path(each.cert).write_bytes(Path(new.cert).read_bytes())
        Path(each.key).write_bytes(Path(new.key).read_bytes())

    await change(lambda each: trust(each, office, stranger))
    await change(renew)
    await change(lambda each: trust(each, stranger))


def test_a_client_follows_its_file(office, stranger):
    trust = ClientTrust(office.ca)
    first = trust.context_for("n1:1")
    assert trust.context_for("n2:1") is first
    office.ca.write_text("half")
    assert trust.context_for("n1:1") is first
    office.ca.write_bytes(stranger.ca.read_bytes() * 2)
    assert trust.context_for("n1:1") is not first


def test_an_unusable_client_tls_setting_is_refused_at_once(tmp_path):
    with pytest.raises(ConfigError, match="tls: cannot read"):
        ClientTrust(tmp_path / "nothing")
    with pytest.raises(ConfigError, match="this context is for servers"):
        ClientTrust(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    with pytest.raises(ConfigError, match="not True"):
        ClientTrust(True)


async def test_a_client_finds_authorities_in_its_home_directory(office, monkeypatch):
    monkeypatch.setenv("HOME", str(Path(office.ca).parent))
    trust = ClientTrust(f"~/{Path(office.ca).name}")
    assert await meet(Certificates(office.files(), "none"), trust) == ("", [], [()])
