"""The defences against other web sites that every HTTP port must have."""

import aiohttp


async def assert_site_is_protected(url: str, token: str = "") -> None:
    """Check a private route that answers GET with 200."""
    own = {"Authorization": f"Bearer {token}"} if token else {}
    for headers, expected in (
        ({}, 200),
        ({"Host": "localhost:1", "Origin": "http://localhost:1", "Sec-Fetch-Site": "same-origin"}, 200),
        ({"Host": "evil.test"}, "forbidden_host"),
        ({"Host": "evil.test:80", "Origin": "http://evil.test:80"}, "forbidden_host"),
        ({"Origin": "http://evil.test"}, "forbidden_origin"),
        ({"Origin": "null"}, "forbidden_origin"),
        ({"Sec-Fetch-Site": "cross-site"}, "forbidden_origin"),
    ):
        async with aiohttp.request("GET", url, headers=own | headers) as response:
            assert ((await response.json())["code"] if response.status == 403 else response.status) == expected, headers
            assert "frame-ancestors 'none'" in response.headers["Content-Security-Policy"]
            assert response.headers["X-Content-Type-Options"] == "nosniff"
            assert response.headers["Cache-Control"] == "no-store"
            assert "Access-Control-Allow-Origin" not in response.headers
    async with aiohttp.request("GET", url, headers={f"H{n}": "x" for n in range(40)}) as response:
        assert (await response.json())["code"] == "malformed_http"  # so the port has the kit's listener, and its limits
