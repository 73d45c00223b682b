package main

// scaleThroughUpgrade scales a Deployment up and down all the time, while the harness upgrades each server in turn.
func scaleThroughUpgrade(api *apiserver, servers []string) {
	createDeployment(api)
	scaler := startScaler(api)
	scaler.awaitScalings("before the upgrade")
	for _, server := range servers {
		ask("stop " + server)
		scaler.awaitScalings("without " + server)
		ask("upgrade " + server)
		scaler.awaitScalings("with the new " + server)
	}
	ask("finish upgrade")
	scaler.awaitScalings("after the upgrade")
}
