"""nginx or Caddy with TLS, run with the guide's own config. Only the name, the ports and the certificate differ."""

import os
import re
import shutil
import socket
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trustme

from tests.kit.guide import Guide
from tests.kit.ports import HOST, free_port_base
from tests.kit.servers import check_server_allowed
from tests.kit.waiting import wait_until

PUBLIC_NAME = "school.test"
"""A browser must map this to loopback. The certificate is also valid for the loopback address."""

_GUIDE = "docs/venue/https-address.md"
_NGINX_TEMPORARY = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


class ReverseProxy:
    """`options` are those with which the guide starts Ordinal. `tls` trusts the proxy's certificate."""

    def __init__(self, name: str, directory: Path) -> None:
        program = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
        if program is None:
            report = pytest.fail if os.environ.get("CI") == "true" else pytest.skip
            report(f"{name} is not installed (Debian: apt-get install {name})")
        self._name, self._program, self._directory = name, program, directory
        self.port = free_port_base((0,))
        self.url = f"https://{PUBLIC_NAME}:{self.port}/class"
        (command,) = Guide(_GUIDE).take("Start Ordinal")
        self.options = command.replace("https://example.com/class", self.url).split()[2:]
        self._pem, self.tls = directory / "proxy.pem", ssl.create_default_context()
        authority = trustme.CA()
        authority.issue_cert(PUBLIC_NAME, HOST).private_key_and_cert_chain_pem.write_to_path(self._pem)
        authority.configure_trust(self.tls)

    @contextmanager
    def serve(self, upstream_port: int) -> Iterator[None]:
        """Pass requests on to a port on loopback during the block."""
        check_server_allowed(self._name)
        config, log = self._directory / "proxy.conf", self._directory / "proxy.log"
        if self._name == "nginx":
            text, arguments = self._format_nginx(), ["-e", "stderr", "-p", str(self._directory), "-c", str(config)]
        else:
            text, arguments = self._format_caddy(), ["run", "--adapter", "caddyfile", "--config", str(config)]
        config.write_text(text.replace("127.0.0.1:9080", f"{HOST}:{upstream_port}"))
        environment = {"HOME": str(self._directory)}  # Caddy keeps its state there
        with (
            log.open("w") as output,
            subprocess.Popen([self._program, *arguments], env=environment, stderr=output) as process,
        ):
            try:
                wait_until(lambda: process.poll() is not None or self._accepts())
                assert process.poll() is None, log.read_text()
                yield
            finally:
                process.kill()

    def _accepts(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, self.port)) == 0

    def _format_nginx(self) -> str:
        (server,) = Guide(_GUIDE).take("Start the proxy", "nginx")
        server = re.sub(r"/etc/letsencrypt/\S+\.pem", str(self._pem), server)
        server = server.replace("listen 443", f"listen {HOST}:{self.port}").replace("example.com", PUBLIC_NAME)
        paths = "".join(f"{name}_temp_path {name};\n" for name in _NGINX_TEMPORARY)
        return f"daemon off; master_process off; pid nginx.pid; events {{}}\nhttp {{ access_log off;\n{paths}{server}}}"

    def _format_caddy(self) -> str:
        (site,) = Guide(_GUIDE).take("Start the proxy", "caddyfile")
        own = f"{PUBLIC_NAME}:{self.port} {{\nbind {HOST}\ntls {self._pem} {self._pem}"
        return "{\nadmin off\nauto_https disable_redirects\n}\n" + site.replace("example.com {", own)
