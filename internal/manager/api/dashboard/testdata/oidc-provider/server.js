// Runs oidc-provider behind a proxy that ends TLS, and prints its port. Everybody is signed in as anna.
// Usage: node server.js ISSUER REDIRECT_URI
import { createServer } from "node:http";
import Provider from "oidc-provider";

const [issuer, redirect] = process.argv.slice(2);
const client = (id, more) => ({ client_id: id, client_secret: "s".repeat(40), redirect_uris: [redirect], ...more });
const api = "urn:example:api";

const provider = new Provider(issuer, {
	clients: [
		client("plain"),
		// As in Keycloak, the provider lists the scope groups, but this client must not ask for it.
		client("without-groups-scope", { scope: "openid profile email" }),
		client("without-email-scope", { scope: "openid profile" }),
		client("jwt-access-token"),
		// As in Authentik without a signing key.
		client("hs256", { id_token_signed_response_alg: "HS256" }),
	],
	claims: { profile: ["preferred_username", "realm_access", "resource_access"], email: ["email"], groups: ["groups"] },
	enabledJWA: { idTokenSigningAlgValues: ["RS256", "HS256"] },
	findAccount: (_, sub) => ({
		accountId: sub,
		claims: () => ({
			sub,
			preferred_username: "anna",
			groups: ["ops"],
			realm_access: { roles: ["offline_access", "ops"] },
			resource_access: { "ops.example.com": { roles: ["ops"] }, other: { roles: ["guest"] } },
		}),
	}),
	extraTokenClaims: () => ({ only_access: { roles: ["ops"] } }),
	features: {
		devInteractions: { enabled: false },
		resourceIndicators: {
			defaultResource: (_, c) => (c.clientId === "jwt-access-token" ? api : undefined),
			useGrantedResource: () => true,
			getResourceServerInfo: () => ({ scope: "", accessTokenFormat: "jwt" }),
		},
	},
});
provider.proxy = true;

const callback = provider.callback();
const server = createServer(async (req, res) => {
	if (!req.url.startsWith("/interaction/")) return callback(req, res);
	const { params } = await provider.interactionDetails(req, res);
	const grant = new provider.Grant({ accountId: "1", clientId: params.client_id });
	grant.addOIDCScope(params.scope);
	await provider.interactionFinished(req, res, { login: { accountId: "1" }, consent: { grantId: await grant.save() } });
});
server.listen(0, "127.0.0.1", () => console.log(`port ${server.address().port}`));
