package main

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
)

const (
	deployments = "/apis/apps/v1/namespaces/default/deployments"
	replicaSets = "/apis/apps/v1/namespaces/default/replicasets"
	pods        = "/api/v1/namespaces/default/pods"
	webScale    = deployments + "/web/scale"
)

type fields = map[string]any

func createDeployment(api *apiserver) {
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
}

// A scaler scales the Deployment up and down all the time.
type scaler struct {
	scalings atomic.Int64
	isEnding atomic.Bool
	working  sync.WaitGroup
}

func startScaler(api *apiserver) *scaler {
	s := &scaler{}
	sizes := []int{5, 2, 7, 3}
	s.working.Go(func() {
		for turn := 0; !s.isEnding.Load(); turn++ {
			scale(api, sizes[turn%len(sizes)])
			s.scalings.Add(1)
		}
	})
	return s
}

func (s *scaler) awaitScalings(when string) {
	// One may have begun earlier. Of the next two, one goes up and one goes down.
	goal := s.scalings.Load() + 3
	await("the Deployment scales "+when, func() bool { return s.scalings.Load() >= goal })
	fmt.Printf("the Deployment scales %s: %d times so far\n", when, goal)
}

// stop waits for the end of the present scaling.
func (s *scaler) stop() {
	s.isEnding.Store(true)
	s.working.Wait()
}

func scale(api *apiserver, replicas int) {
	setReplicas(api, replicas)
	awaitReplicas(api, replicas)
}

func setReplicas(api *apiserver, replicas int) {
	api.must(http.MethodPut, webScale, fields{"metadata": fields{"name": "web"}, "spec": fields{"replicas": replicas}}, nil)
}

// awaitReplicas waits until the Pods and the Deployment's status have this number.
func awaitReplicas(api *apiserver, replicas int) {
	await(fmt.Sprintf("the Deployment has %d Pods", replicas), func() bool {
		var listed struct{ Items []struct{} }
		api.must(http.MethodGet, pods, nil, &listed)
		var shown struct{ Status struct{ Replicas int } }
		api.must(http.MethodGet, webScale, nil, &shown)
		return len(listed.Items) == replicas && shown.Status.Replicas == replicas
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
