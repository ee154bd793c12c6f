"""The DNS server of scripts/cluster: cluster-dns.py ADDRESS

It answers A, AAAA and SRV over UDP, from the API server's Services and EndpointSlices. KUBE_DNS_TTL is the
time to live. With KUBE_DNS_CACHE=1 it caches each answer for that time, including "no such name".
"""
import http.client
import ipaddress
import json
import os
import pathlib
import socket
import ssl
import struct
import sys
import threading
import time
import urllib.request

A, SOA, AAAA, SRV = 1, 6, 28, 33
FOUND, NO_SUCH_NAME = 0x8580, 0x8583
QUESTION_NAME = b"\xc0\x0c"  # a pointer into the query
TTL = int(os.environ.get("KUBE_DNS_TTL", 30))
CACHES = os.environ.get("KUBE_DNS_CACHE") == "1"
DIRECTORY = pathlib.Path(os.environ["KUBE_DIR"])

services, slices, cache = {}, {}, {}


def follow(path, objects):
    """Keeps `objects` in sync with an API collection. They stay unchanged while the API server is down."""
    url, token = ((DIRECTORY / name).read_text().strip() for name in ("url", "token"))
    tls = ssl.create_default_context(cafile=DIRECTORY / "ca.crt")

    def get(query):
        request = urllib.request.Request(url + path + query, headers={"Authorization": "Bearer " + token})
        return urllib.request.urlopen(request, context=tls)

    while True:
        try:
            with get("") as response:
                listed = json.load(response)
            current = {item["metadata"]["uid"]: item for item in listed["items"]}
            objects.update(current)
            for uid in objects.keys() - current.keys():
                del objects[uid]
            with get("?watch=1&resourceVersion=" + listed["metadata"]["resourceVersion"]) as events:
                for event in map(json.loads, events):
                    if event["type"] == "DELETED":
                        objects.pop(event["object"]["metadata"]["uid"], None)
                    elif event["type"] != "ERROR":
                        objects[event["object"]["metadata"]["uid"]] = event["object"]
        except (OSError, ValueError, http.client.HTTPException) as error:
            print(path, repr(error), flush=True)
            time.sleep(1)


def encoded(name):
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"


def targets(service, domain):
    """Yields the host name, address and ports of a Service, or of each ready endpoint of a headless one."""
    spec, owner = service["spec"], (service["metadata"]["namespace"], service["metadata"]["name"])
    if spec.get("clusterIP") != "None":
        yield from ((domain, address, spec.get("ports")) for address in spec.get("clusterIPs", []))
        return
    for part in list(slices.values()):
        metadata = part["metadata"]
        if (metadata["namespace"], metadata.get("labels", {}).get("kubernetes.io/service-name")) != owner:
            continue
        for endpoint in part["endpoints"] or []:
            if endpoint["conditions"].get("ready", True):
                address = endpoint["addresses"][0]
                host = endpoint.get("hostname") or address.replace(".", "-").replace(":", "-")
                yield f"{host}.{domain}", address, part["ports"]


def records():
    """Yields the name, type and data of every record."""
    for service in list(services.values()):
        domain = "{name}.{namespace}.svc.cluster.local".format(**service["metadata"])
        for host, address, ports in targets(service, domain):
            for name in {host, domain}:
                yield name, AAAA if ":" in address else A, ipaddress.ip_address(address).packed
            for port in ports or []:
                yield (f"_{port.get('name')}._{port['protocol'].lower()}.{domain}", SRV,
                       struct.pack(">HHH", 0, 100, port["port"]) + encoded(host))


def answer(query):
    at, labels = 12, []
    while query[at]:
        labels.append(query[at + 1:at + 1 + query[at]].decode().lower())
        at += 1 + query[at]
    name, wanted, now = ".".join(labels), int.from_bytes(query[at + 1:at + 3], "big"), time.monotonic()
    if not CACHES or cache.get((name, wanted), (0,))[0] <= now:
        cache[name, wanted] = now + TTL, [(kind, data) for owner, kind, data in records() if owner == name]
    expiry, known = cache[name, wanted]

    def record(owner, kind, data):
        return owner + struct.pack(">HHIH", kind, 1, round(expiry - now), len(data)) + data

    found = [record(QUESTION_NAME, kind, data) for kind, data in known if kind == wanted]
    zone = record(encoded("cluster.local"), SOA,
                  encoded("ns.cluster.local") * 2 + struct.pack(">5I", 1, 7200, 1800, 86400, TTL))
    header = struct.pack(">5H", FOUND if known else NO_SUCH_NAME, 1, len(found), not found, 0)
    return query[:2] + header + query[12:at + 5] + (b"".join(found) or zone)


def main(address):
    for arguments in ("/api/v1/services", services), ("/apis/discovery.k8s.io/v1/endpointslices", slices):
        threading.Thread(target=follow, args=arguments, daemon=True).start()
    server = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
    server.bind((address, 53))
    while True:
        query, client = server.recvfrom(2048)
        try:
            server.sendto(answer(query), client)
        except (IndexError, ValueError, OSError) as error:
            print(client, repr(error), flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
