package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
)

const deployments = "/apis/apps/v1/namespaces/default/deployments"

type fields = map[string]any

// scaleThroughUpgrade scales a Deployment up and down all the time, while the harness upgrades each server in turn.
func scaleThroughUpgrade(api *apiserver, servers []string) {
	labels := fields{"app": "web"}
	api.must(http.MethodPost, deployments, fields{
		"metadata": fields{"name": "web"},
		"spec": fields{
			"selector": fields{"matchLabels": labels},
			"template": fields{
				"metadata": fields{"labels": labels},
				"spec":     fields{"containers": []fields{{"name": "web", "image": "never.invalid/pulled"}}},
			},
		},
	}, nil)
	var scalings atomic.Int64
	go func() {
		for {
			for _, replicas := range []int{5, 2, 7, 3} {
				scale(api, replicas)
				scalings.Add(1)
			}
		}
	}()
	awaitScalings := func(when string) {
		// One may have begun earlier. Of the next two, one goes up and one goes down.
		goal := scalings.Load() + 3
		await("the Deployment scales "+when, func() bool { return scalings.Load() >= goal })
		fmt.Printf("the Deployment scales %s: %d times so far\n", when, goal)
	}
	awaitScalings("before the upgrade")
	for _, server := range servers {
		ask("stop " + server)
		awaitScalings("without " + server)
		ask("upgrade " + server)
		awaitScalings("with the new " + server)
	}
	ask("finish upgrade")
	awaitScalings("after the upgrade")
}

// scale sets the number of replicas, and waits until the Pods and the Deployment's status have that number.
func scale(api *apiserver, replicas int) {
	const path = deployments + "/web/scale"
	api.must(http.MethodPut, path, fields{"metadata": fields{"name": "web"}, "spec": fields{"replicas": replicas}}, nil)
	await(fmt.Sprintf("the Deployment has %d Pods", replicas), func() bool {
		var pods struct{ Items []struct{} }
		api.must(http.MethodGet, "/api/v1/namespaces/default/pods", nil, &pods)
		var shown struct{ Status struct{ Replicas int } }
		api.must(http.MethodGet, path, nil, &shown)
		return len(pods.Items) == replicas && shown.Status.Replicas == replicas
	})
}

// startManager starts a kube-controller-manager without a port. It ends if it loses its lease, and that fails the test.
func startManager(program, dir string, api *apiserver) {
	config := filepath.Join(dir, "manager.yaml")
	check(os.WriteFile(config, fmt.Appendf(nil, `
clusters: [{name: test, cluster: {server: %q, certificate-authority: %q}}]
users: [{name: test, user: {token: %q}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
`, "https://"+api.address, filepath.Join(api.name, "apiserver.crt"), api.token), 0o600))
	// With this long lease, the test also passes on a busy machine.
	launch(program, filepath.Join(dir, "manager.log"), "--kubeconfig="+config,
		"--leader-elect-lease-duration=60s", "--leader-elect-renew-deadline=40s",
		"--bind-address=127.0.0.1", "--secure-port=0", "--controllers=deployment,replicaset,serviceaccount")
}
