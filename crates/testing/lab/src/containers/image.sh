# shellcheck shell=sh
# Builds $1.tar, an OCI layout with the host's busybox and the image configuration $2. With the
# repository URL $3 and the credentials $4, it also pushes the image under the tag "latest".
set -eu
mkdir -p "$1/root/bin" "$1/root/etc" "$1/layout/blobs/sha256"
mkdir -m 1777 "$1/root/tmp"
cd "$1"
busybox=$(command -v busybox)
cp "$busybox" root/bin/
for library in $(ldd "$busybox" | grep -o '/[^ ]*'); do cp --parents "$library" root; done
for applet in $(busybox --list); do [ -e "root/bin/$applet" ] || ln -s busybox "root/bin/$applet"; done
printf 'root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/tmp:/bin/sh\n' > root/etc/passwd
printf 'root:x:0:\napp:x:1000:\n' > root/etc/group
chmod -R a+rX root
mkdir -m 700 root/data
chown 1000:1000 root/data
tar -C root -cf layer.tar .
gzip -1 < layer.tar > layer.gz

digest() { echo "sha256:$(sha256sum < "$1" | cut -d' ' -f1)"; }
blob() { # file, media type
    cp "$1" "layout/blobs/$(digest "$1" | tr : /)"
    printf '{"mediaType":"application/vnd.oci.image.%s","digest":"%s","size":%s}' \
        "$2" "$(digest "$1")" "$(wc -c < "$1")"
}
printf '{"os":"linux","architecture":"amd64","config":%s,"rootfs":{"type":"layers","diff_ids":["%s"]}}' \
    "$2" "$(digest layer.tar)" > config
printf '{"schemaVersion":2,"config":%s,"layers":[%s]}' \
    "$(blob config config.v1+json)" "$(blob layer.gz layer.v1.tar+gzip)" > manifest
printf '{"schemaVersion":2,"manifests":[%s]}' "$(blob manifest manifest.v1+json)" > layout/index.json
echo '{"imageLayoutVersion":"1.0.0"}' > layout/oci-layout
tar -C layout -cf "$1.tar" .

[ $# -gt 2 ] || exit 0
url=$3 credentials=$4
request() { curl -fsS --noproxy '*' -u "$credentials" "$@"; }
for file in config layer.gz; do
    upload=$(request -X POST -o /dev/null -w '%header{location}' "$url/blobs/uploads/")
    request -T "$file" "$upload&digest=$(digest "$file")"
done
request -T manifest -H 'Content-Type: application/vnd.oci.image.manifest.v1+json' "$url/manifests/latest"
