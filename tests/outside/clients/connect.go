// Like connect.c, with the resolver of Go.
package main

import (
	"fmt"
	"log"
	"net"
	"os"
	"time"
)

func main() {
	addresses, err := net.LookupHost(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	for _, address := range addresses {
		line, err := net.DialTimeout("tcp", net.JoinHostPort(address, os.Args[2]), 900*time.Millisecond)
		if err != nil {
			fmt.Println(address, "failed")
			continue
		}
		line.Close()
		fmt.Println(address, "connected")
	}
}
