// The workload of the drills that count requests.
//
//	web serve            answers each request on port 8080 with the name of its Node
//	web get URL          prints the answer to one request
//	web call SERVICE...  calls each Service ten times a second, and prints a line for each request
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

// serve ends after SIGTERM, as soon as it has answered the requests that have begun.
func serve() error {
	answer := func(response http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(response, os.Getenv("NODE_NAME"))
	}
	server := &http.Server{Addr: ":8080", Handler: http.HandlerFunc(answer)}
	terminated, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-terminated.Done():
		return server.Shutdown(context.Background())
	}
}

func get(url string) error {
	client := http.Client{Timeout: 10 * time.Second}
	response, err := client.Get(url)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answered %s", url, response.Status)
	}
	_, err = io.Copy(os.Stdout, response.Body)
	return err
}

// call never retries, and keeps its pace while earlier requests still wait. Each name is resolved
// once, so that a failure of DNS counts only for the Service kube-dns, which gets queries.
func call(services []string) error {
	const timeout = 5 * time.Second
	client := http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	requests := map[string]func() (string, error){}
	for _, service := range services {
		if service == "kube-dns" {
			requests[service] = func() (string, error) {
				limited, cancel := context.WithTimeout(context.Background(), timeout)
				defer cancel()
				// A shared resolver would merge a query with one that still waits.
				_, err := new(net.Resolver).LookupIP(limited, "ip4", "kubernetes.default.svc.cluster.local.")
				return "-", err
			}
			continue
		}
		addresses, err := net.LookupHost(service)
		if err != nil {
			return err
		}
		requests[service] = func() (string, error) {
			response, err := client.Get("http://" + addresses[0])
			if err != nil {
				return "", err
			}
			defer response.Body.Close()
			node, err := io.ReadAll(response.Body)
			return strings.TrimSpace(string(node)), err
		}
	}
	for range time.Tick(100 * time.Millisecond) {
		for service, request := range requests {
			go func() {
				sent := time.Now().UnixMilli()
				if node, err := request(); err != nil {
					fmt.Println(service, sent, "failed", err)
				} else {
					fmt.Println(service, sent, "answered", node)
				}
			}()
		}
	}
	return nil
}

func main() {
	var err error
	switch arguments := os.Args[1:]; {
	case len(arguments) == 1 && arguments[0] == "serve":
		err = serve()
	case len(arguments) == 2 && arguments[0] == "get":
		err = get(arguments[1])
	case len(arguments) > 1 && arguments[0] == "call":
		err = call(arguments[1:])
	default:
		log.Fatal("usage: web serve | web get URL | web call SERVICE...")
	}
	if err != nil {
		log.Fatal(err)
	}
}
