// GET /N responds after N milliseconds.
package main

import (
	"log"
	"net/http"
	"time"
)

func main() {
	http.HandleFunc("/", func(response http.ResponseWriter, request *http.Request) {
		wait, _ := time.ParseDuration(request.URL.Path[1:] + "ms")
		time.Sleep(wait)
		response.Write([]byte("ok"))
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:{PORT}", nil))
}
