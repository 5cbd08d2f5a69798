"""An OTLP/HTTP receiver. It decodes with OpenTelemetry's definitions, and writes the last trace's spans to spans.json."""
import http.server
import json
import os
import sys

from google.protobuf.json_format import MessageToDict
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        assert (self.path, self.headers["Content-Type"]) == ("/v1/traces", "application/x-protobuf")
        request = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["Content-Length"])))
        size = request.ByteSize()
        request.DiscardUnknownFields()
        assert request.ByteSize() == size
        [resource] = request.resource_spans
        assert {one.key: one.value.string_value for one in resource.resource.attributes}["service.name"] == "quorate"
        root, *steps = spans = resource.scope_spans[0].spans
        assert len(root.trace_id) == 16 and len({span.span_id for span in spans if len(span.span_id) == 8}) == len(spans)
        assert all((step.trace_id, step.parent_span_id) == (root.trace_id, root.span_id) for step in steps)
        times = [time for step in steps for time in (step.start_time_unix_nano, step.end_time_unix_nano)]
        assert (times := [root.start_time_unix_nano, *times, root.end_time_unix_nano]) == sorted(times)
        with open("spans.new", "w") as file:
            json.dump(list(map(MessageToDict, spans)), file)
        os.rename("spans.new", "spans.json")
        self.send_response(200)
        self.end_headers()


http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Receiver).serve_forever()
