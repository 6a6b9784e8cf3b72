"""A client of Skiff's HTTP API (docs/http.md), with only the standard library.

It resolves unknown outcomes, and decrements a counter with compare-and-set:

    skiff serve 127.0.0.1:9490 --dir data --api 127.0.0.1:8080 &
    python3 examples/http/client.py
"""

import json, time, urllib.error, urllib.request

def call(method, path, body=None, **headers):
    request = urllib.request.Request("http://127.0.0.1:8080" + path, body, headers, method=method)
    try:
        with urllib.request.urlopen(request) as answer:
            return answer.read(), answer.headers["ETag"]
    except urllib.error.HTTPError as error:
        if error.code != 504:
            raise
        failure = json.load(error)  # a write may have been applied
        if "token" not in failure:  # a proxy's response, so the outcome stays unknown
            raise
    while True:
        try:
            with urllib.request.urlopen("http://127.0.0.1:8080/outcome/" + failure["token"]) as answer:
                if json.load(answer)["applied"]:
                    return b"", None
                break
        except urllib.error.HTTPError as error:
            if error.code not in (503, 504):
                raise
            time.sleep(1)
    return call(method, path, body, **headers)

call("PUT", "/kv/stock", b"3")
while True:  # compare-and-set: retry if another client wrote first
    value, version = call("GET", "/kv/stock")
    try:
        call("PUT", "/kv/stock", str(int(value) - 1).encode(), **{"If-Match": version})
        break
    except urllib.error.HTTPError as error:
        if error.code != 412:
            raise
print(call("GET", "/kv/stock")[0].decode())
