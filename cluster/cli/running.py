"""Runs one command with the real network, terminal or pipe, and clock."""

import argparse
import importlib
import os
import ssl
import sys
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, BinaryIO

import trio

from cluster.cli.shell import ClientOptions, Shell
from cluster.cli.terminal.output import Printer
from cluster.client import connect
from cluster.client.control.link import TargetsAsker
from cluster.client.drivers import preloading
from cluster.errors import ConfigError
from cluster.net.tls.files import TlsFiles, dialling_context
from cluster.net.tls.trust import ClientTrust
from cluster.parsing.plugin_classes import plugin_of
from cluster.plugins import StreamTransport
from cluster.unix import IS_UNIX


def run(
    command: Callable[[Shell, argparse.Namespace], Awaitable[int]],
    arguments: argparse.Namespace,
    options: ClientOptions,
) -> int:
    """Run a command, and return its exit code.

    Raises:
        BrokenPipeError: the reader of the output has closed it, even if that ended other tasks,
            too.
    """
    if arguments.run is None:
        module = importlib.import_module(f"cluster.cli.commands.{arguments.command}")
        return _run_in_trio(module.run, arguments)
    preloading.is_wanted = False
    context = tls_context(options)
    trust = None if context is None else ClientTrust(context)
    streams = plugin_of(StreamTransport, "--transport", options.transport)
    shell = Shell(
        options=options,
        output=Printer(
            data=_standard_output(),
            remarks=sys.stderr,
            as_json=options.as_json,
            for_people=sys.stdout is not None and sys.stdout.isatty(),
            is_mixed=_is_output_mixed(),
        ),
        connect=partial(connect, tls=context, token=options.token, transport=streams),
        ask_node=TargetsAsker(options.targets, trust=trust, streams=streams, token=options.token),
        open_input=_standard_input,
        wall_s=time.time,  # noqa: TID251 - a program for people, never simulated
    )
    return _run_in_trio(command, shell, arguments)


def tls_context(options: ClientOptions) -> ssl.SSLContext | None:
    """Return the TLS settings for connections; None: they are plain."""
    if options.tls_ca is None:
        if options.tls_cert or options.tls_key:
            flag = "--tls-cert" if options.tls_cert else "--tls-key"
            raise ConfigError(f"{flag}: needs --tls-ca, either the CA file of the nodes or system")
        return None
    if options.tls_key and not options.tls_cert:
        raise ConfigError("--tls-key: needs --tls-cert, the certificate that it belongs to")
    files = TlsFiles(options.tls_cert or "", options.tls_key or "", options.tls_ca)
    return dialling_context(files)


def _run_in_trio(main: Callable[..., Awaitable[int]], *arguments: Any) -> int:
    """Run a program with trio; raise its `BrokenPipeError` by itself, not in a group."""
    try:
        return trio.run(main, *arguments)
    except BaseExceptionGroup as group:
        if group.split(BrokenPipeError)[1] is None:
            raise BrokenPipeError from None
        raise


def _standard_output() -> BinaryIO:
    """Return standard output; if it was closed at the start, all output is discarded."""
    return open(os.devnull, "wb") if sys.stdout is None else sys.stdout.buffer  # noqa: PTH123


def _is_output_mixed() -> bool:
    """Whether standard output and error are one file. Windows cannot tell pipes apart."""
    try:
        return IS_UNIX and os.path.sameopenfile(sys.stdout.fileno(), sys.stderr.fileno())
    except AttributeError, OSError:  # one of them is closed, or is no file
        return False


def _standard_input() -> BinaryIO:
    if sys.stdin is None:
        raise ConfigError("standard input is closed")
    return sys.stdin.buffer
