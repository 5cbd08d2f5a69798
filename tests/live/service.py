"""A web server for the traffic tests. While the file `broken` exists, its pages fail but its health check passes."""
import http.server
import json
import os
import sys

NAME, PORT = sys.argv[1], int(sys.argv[2])
recent = []


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status, body = 200, NAME
        if self.path == "/stats":
            body = json.dumps({"errors_percent": 100 * sum(recent[-20:]) / max(len(recent[-20:]), 1)})
        elif self.path == "/":
            recent.append(os.path.exists(f"{NAME}.broken"))
            status = 500 if recent[-1] else 200
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())

    def log_message(self, *_):
        pass


http.server.ThreadingHTTPServer(("127.0.0.1", PORT), Handler).serve_forever()
