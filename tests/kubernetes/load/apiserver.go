package main

import (
	"bytes"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// An apiserver is a running kube-apiserver. It ends with this program.
type apiserver struct {
	name, address, token string
	hasCache             bool
	client               http.Client
}

// startApiservers starts an apiserver with a watch cache, and one without. storage gives the flags for the etcd ports
// of each.
func startApiservers(program, dir string, addresses []string, storage func(index int) []string) []*apiserver {
	token := rand.Text()
	tokens := filepath.Join(dir, "tokens.csv")
	check(os.WriteFile(tokens, []byte(token+",admin,admin,system:masters\n"), 0o600))
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	check(err)
	keyFile := filepath.Join(dir, "accounts.key")
	block := pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}
	check(os.WriteFile(keyFile, pem.EncodeToMemory(&block), 0o600))

	apiservers := []*apiserver{{name: "cached", hasCache: true}, {name: "uncached"}}
	for at, api := range apiservers {
		api.address = addresses[at]
		api.token = token
		api.start(program, filepath.Join(dir, api.name), append(storage(at), "--event-ttl=5s",
			"--token-auth-file="+tokens, "--anonymous-auth=false", "--authorization-mode=RBAC",
			"--service-account-key-file="+keyFile, "--service-account-signing-key-file="+keyFile,
			"--service-account-issuer=https://issuer.invalid", "--service-cluster-ip-range=10.0.0.0/24")...)
	}
	return apiservers
}

func (api *apiserver) start(program, dir string, flags ...string) {
	host, port, err := net.SplitHostPort(api.address)
	check(err)
	// The reconciler of the service `kubernetes` refuses a loopback address.
	flags = append(flags, "--bind-address="+host, "--advertise-address="+host, "--secure-port="+port,
		"--endpoint-reconciler-type=none", "--cert-dir="+dir)
	if !api.hasCache {
		flags = append(flags, "--watch-cache=false")
	}
	launch(program, dir+".log", flags...)

	roots := x509.NewCertPool()
	await(api.name+" has made its certificate", func() bool {
		text, _ := os.ReadFile(filepath.Join(dir, "apiserver.crt"))
		return roots.AppendCertsFromPEM(text)
	})
	api.client.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}
	for _, path := range []string{"/readyz", "/api/v1/namespaces/default"} {
		await(api.name+" serves "+path, func() bool {
			answer, err := api.send(http.MethodGet, path, nil)
			if err != nil {
				return false
			}
			defer answer.Body.Close()
			return answer.StatusCode == http.StatusOK
		})
	}
}

// launch starts a program that must run as long as this one.
func launch(program, logFile string, flags ...string) {
	output, err := os.Create(logFile)
	check(err)
	command := exec.Command(program, flags...)
	command.Stderr = output
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	check(command.Start())
	go func() { log.Fatalf("%s has ended (%v): see %s", program, command.Wait(), logFile) }()
}

func (api *apiserver) send(method, path string, body any) (*http.Response, error) {
	var text bytes.Buffer
	if body != nil {
		check(json.NewEncoder(&text).Encode(body))
	}
	request, err := http.NewRequest(method, "https://"+api.address+path, &text)
	check(err)
	request.Header.Set("Authorization", "Bearer "+api.token)
	request.Header.Set("Content-Type", "application/json")
	return api.client.Do(request)
}

// call repeats a request while the apiserver cannot serve it. After a repetition, an earlier try may have taken effect.
func (api *apiserver) call(method, path string, body, result any) (status int, wasRepeated bool) {
	await(api.name+" answers "+method+" "+path, func() bool {
		answer, err := api.send(method, path, body)
		check(err)
		defer answer.Body.Close()
		text, err := io.ReadAll(answer.Body)
		check(err)
		status = answer.StatusCode
		if status >= http.StatusInternalServerError || status == http.StatusTooManyRequests {
			log.Printf("%s: %s %s: %s", api.name, method, path, bytes.TrimSpace(text))
			wasRepeated = true
			return false
		}
		if isSuccess(status) && result != nil {
			check(json.Unmarshal(text, result))
		}
		return true
	})
	return status, wasRepeated
}

func (api *apiserver) must(method, path string, body, result any) {
	status, _ := api.call(method, path, body, result)
	require(isSuccess(status), "%s: %s %s: status %d", api.name, method, path, status)
}

func isSuccess(status int) bool {
	return status == http.StatusOK || status == http.StatusCreated
}
