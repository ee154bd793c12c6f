// Go's net/http at its defaults. It serves only GET /item/NAME?MS; see ../README.md.
package main

import (
	"io"
	"log"
	"net/http"
	"strconv"
	"time"
)

func main() {
	http.HandleFunc("/item/", func(response http.ResponseWriter, request *http.Request) {
		millis, _ := strconv.Atoi(request.URL.RawQuery)
		time.Sleep(time.Duration(millis) * time.Millisecond)
		io.WriteString(response, request.URL.Path)
	})
	log.Fatal(http.ListenAndServe("127.0.0.1:8000", nil))
}
