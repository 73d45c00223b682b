package main

import (
	"io"
	"net"
	"sync"
)

// A balancer is one address in front of the etcd ports of a site. TLS passes through the balancer.
type balancer struct {
	address string

	mutex       sync.Mutex
	ports       []string
	connections []net.Conn
}

func startBalancer(to site) *balancer {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	b := &balancer{address: listener.Addr().String(), ports: to.ports}
	go func() {
		for turn := 0; ; turn++ {
			client, err := listener.Accept()
			check(err)
			b.connect(client, turn)
		}
	}()
	return b
}

func (b *balancer) connect(client net.Conn, turn int) {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	server, err := net.Dial("tcp", b.ports[turn%len(b.ports)])
	check(err)
	b.connections = append(b.connections, client)
	go convey(client, server)
	go convey(server, client)
}

// moveTo ends all connections, and leads the next ones to another site.
func (b *balancer) moveTo(to site) {
	b.mutex.Lock()
	defer b.mutex.Unlock()
	for _, client := range b.connections {
		client.Close()
	}
	b.ports = to.ports
	b.connections = nil
}

// convey copies until one side ends or fails, and then ends the other direction too.
func convey(from, to net.Conn) {
	defer to.Close()
	_, _ = io.Copy(to, from)
}
