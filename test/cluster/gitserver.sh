# Makes this test machine a Git server, and prints the fingerprint of its host key.
#
#   ssh://git@MACHINE:2222/srv/shop.git   for the keys that "allow KEY" has added
#   https://MACHINE:8443/shop.git         for the token in /srv/token; the CA is /srv/ca.pem
#
# "push SUBJECT" commits all files in /root/shop, pushes them, and prints the commit's id.
useradd --create-home --shell /usr/bin/git-shell --password '*' git
mkdir -p /home/git/.ssh /run/sshd /root/shop/deploy
git config --system safe.directory '*'
git config --system uploadpack.allowFilter true
git config --system uploadpack.allowAnySHA1InWant true
git config --global user.name Developer
git config --global user.email developer@example.com
git init -q --bare -b main /srv/shop.git
git init -q -b main /root/shop
cd /usr/local/sbin
printf '#!/bin/sh\necho "$*" >>/home/git/.ssh/authorized_keys\n' >allow
cat >push <<'END'
#!/bin/sh -e
cd /root/shop
git add -A
git commit -q --allow-empty -m "$*"
git push -q --force /srv/shop.git main
git rev-parse HEAD
END
chmod +x allow push

cd /srv
echo first-token >token
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -out ca.pem \
	-subj /CN=git -addext "subjectAltName=DNS:$(hostname)" 2>/dev/null
cat >https.py <<'END'
import base64, http.server, os, ssl, subprocess

class Git(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        login = base64.b64decode(self.headers.get("Authorization", "")[6:]).decode()
        if login.partition(":")[2] != open("/srv/token").read().strip():
            return self.send_error(401)
        path, _, query = self.path.partition("?")
        env = {"HTTP_" + name.upper().replace("-", "_"): value for name, value in self.headers.items()}
        env.update(GIT_PROJECT_ROOT="/srv", GIT_HTTP_EXPORT_ALL="1", PATH_INFO=path, QUERY_STRING=query,
                   REQUEST_METHOD=self.command, CONTENT_TYPE=self.headers.get("Content-Type", ""))
        answer = subprocess.run(["git", "http-backend"], env=env, input=body, stdout=subprocess.PIPE).stdout
        status = answer[8:11] if answer.startswith(b"Status: ") else b"200"
        length = len(answer.partition(b"\r\n\r\n")[2])
        self.wfile.write(b"HTTP/1.0 %s -\r\nContent-Length: %d\r\n%s" % (status, length, answer))
    do_POST = do_GET

tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("/srv/ca.pem", "/srv/key.pem")
server = http.server.ThreadingHTTPServer(("", 8443), Git)
server.socket = tls.wrap_socket(server.socket, server_side=True)
if os.fork() == 0:
    server.serve_forever()
END
systemd-run -q --unit git-https -p Type=forking python3 /srv/https.py
ssh-keygen -q -t ed25519 -N '' -f host
systemd-run -q --unit git-ssh -p Type=notify /usr/sbin/sshd -D -p 2222 -h /srv/host -o UsePAM=no
ssh-keygen -l -f host | awk '{ printf "%s", $2 }'
