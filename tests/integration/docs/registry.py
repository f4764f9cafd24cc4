#!/usr/bin/env python3
"""Stands in for the reader's schema registry in docs/schemas.md. It serves the one schema that the page shows."""

import json
from http.server import BaseHTTPRequestHandler, HTTPServer

FIELDS = [{"name": "id", "type": "long"}, {"name": "item", "type": "string"}]
SCHEMA = json.dumps({"type": "record", "name": "Order", "fields": FIELDS})
ROUTES = {
    "/subjects/orders-value/versions/latest": {"subject": "orders-value", "version": 1, "id": 1, "schema": SCHEMA},
    "/schemas/ids/1": {"schema": SCHEMA},
}
NOT_FOUND = {"error_code": 40401, "message": "Subject not found."}


class Registry(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        path = self.path.partition("?")[0]
        body = json.dumps(ROUTES.get(path, NOT_FOUND)).encode()

        self.send_response(200 if path in ROUTES else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


server = HTTPServer(("127.0.0.1", 8081), Registry)
print("ready", flush=True)
server.serve_forever()
