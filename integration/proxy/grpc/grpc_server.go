// A gRPC server with the default options of grpc-go, for test_grpc_go.py. Its argument is the port.
//
// Messages are plain bytes, so the server has no generated code: one handler serves all methods.
package main

import (
	"io"
	"log"
	"net"
	"os"
	"strconv"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// plainBytes passes bytes as they are, and leaves the health service's messages to protobuf.
type plainBytes struct{ encoding.Codec }

func (c plainBytes) Marshal(message interface{}) ([]byte, error) {
	if plain, ok := message.(*[]byte); ok {
		return *plain, nil
	}
	return c.Codec.Marshal(message)
}

func (c plainBytes) Unmarshal(data []byte, message interface{}) error {
	if plain, ok := message.(*[]byte); ok {
		*plain = append([]byte(nil), data...)
		return nil
	}
	return c.Codec.Unmarshal(data, message)
}

var checks = health.NewServer()

// respond handles one request message.
func respond(method string, request []byte, stream grpc.ServerStream) error {
	send := func(value []byte) error { return stream.SendMsg(&value) }
	switch method {
	case "/t.T/Echo":
		return send(request)
	case "/t.T/Size":
		return send([]byte(strconv.Itoa(len(request))))
	case "/t.T/Bytes":
		size, _ := strconv.Atoi(string(request))
		return send(make([]byte, size))
	case "/t.T/Find":
		return status.Errorf(codes.NotFound, "no such user: %s", request)
	case "/t.T/SetHealth":
		value := healthpb.HealthCheckResponse_ServingStatus_value[string(request)]
		checks.SetServingStatus("", healthpb.HealthCheckResponse_ServingStatus(value))
		return nil
	case "/t.T/Watch", "/t.T/Hang":
		if method == "/t.T/Watch" {
			if err := send(request); err != nil {
				return err
			}
		}
		<-stream.Context().Done()
		return status.FromContextError(stream.Context().Err()).Err()
	}
	return status.Error(codes.Unimplemented, "unknown method")
}

func handle(_ interface{}, stream grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(stream)
	received, _ := metadata.FromIncomingContext(stream.Context())
	stream.SetTrailer(metadata.MD{"mine-bin": received["mine-bin"]})
	for {
		var request []byte
		err := stream.RecvMsg(&request)
		if err == io.EOF {
			return nil
		}
		if err == nil {
			err = respond(method, request, stream)
		}
		if err != nil {
			return err
		}
	}
}

func main() {
	listener, err := net.Listen("tcp", "127.0.0.1:"+os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	encoding.RegisterCodec(plainBytes{encoding.GetCodec("proto")})
	server := grpc.NewServer(grpc.UnknownServiceHandler(handle))
	healthpb.RegisterHealthServer(server, checks)
	log.Fatal(server.Serve(listener))
}
