//! Tests of the key formats, with keys that `ssh-keygen` made and exported.

use super::*;

const DATA: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIJHusWe9um5o2t6IUitgoFhZGHAC/5MMj0TUghAxGh7H";
const ECDSA: &str = "ecdsa-sha2-nistp256 AAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlzdHAyNTYAAABB\
BFH5uT84l2KvG7PI5j//AdRpGbsA/q295a3uHNkGzGWXtSSZXePT/R3ml8dAJ9glgddcU3tO\
iHsZntxVQGGoE6M=";
const ECDSA_SPKI: &str = "-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEUfm5PziXYq8bs8jmP/8B1GkZuwD+
rb3lre4c2QbMZZe1JJld49P9HeaXx0An2CWB11xTe06Iexme3FVAYagTow==
-----END PUBLIC KEY-----";
const RSA: &str = "ssh-rsa AAAAB3NzaC1yc2EAAAADAQABAAAAgQC8IwOPKu7Fc5+pqEdcrMSFoxHCsOba0rIS\
H2maz8M4lAhOCpyqkqBoPOmkLMvvNfyY1VgZiGfIpGJGCqSnfZRpj26KggpWFq3Jz8CMLLoo\
xdOt0GWg3/biys74zWRMvamOsV4MYCuU82KUaz9CPia4tSRWTx6tNy6EpLHDehs/HQ==";
const RSA_SPKI: &str = "-----BEGIN PUBLIC KEY-----
MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQC8IwOPKu7Fc5+pqEdcrMSFoxHC
sOba0rISH2maz8M4lAhOCpyqkqBoPOmkLMvvNfyY1VgZiGfIpGJGCqSnfZRpj26K
ggpWFq3Jz8CMLLooxdOt0GWg3/biys74zWRMvamOsV4MYCuU82KUaz9CPia4tSRW
Tx6tNy6EpLHDehs/HQIDAQAB
-----END PUBLIC KEY-----";
const RSA_PKCS1: &str = "-----BEGIN RSA PUBLIC KEY-----
MIGJAoGBALwjA48q7sVzn6moR1ysxIWjEcKw5trSshIfaZrPwziUCE4KnKqSoGg8
6aQsy+81/JjVWBmIZ8ikYkYKpKd9lGmPboqCClYWrcnPwIwsuijF063QZaDf9uLK
zvjNZEy9qY6xXgxgK5TzYpRrP0I+Jri1JFZPHq03LoSkscN6Gz8dAgMBAAE=
-----END RSA PUBLIC KEY-----";

#[test]
fn every_exported_form_gives_the_openssh_line() {
    let (key, (start, end)) = (format!("ssh-ed25519 {DATA} my key"), DATA.split_at(64));
    for text in [
        format!("\u{feff}# mine\r\n\r\nssh-ed25519\t{DATA}  my key\r\n"),
        format!(
            "----\u{a0}BEGIN SSH2 PUBLIC KEY ----\nComment: \"my \\\nkey\"\n{start}\n{end}\n\
             ---- END SSH2 PUBLIC KEY ----"
        ),
        format!(
            "PuTTY-User-Key-File-3: ssh-ed25519\nEncryption: none\nComment: my key\n\
             Public-Lines: 2\n{start}\n{end}\nPrivate-Lines: 1\nc2VjcmV0\nPrivate-MAC: 00"
        ),
    ] {
        assert_eq!(parse(&text).unwrap(), [key.as_str()], "{text}");
    }
    let blocks = [ECDSA_SPKI, RSA_SPKI, RSA_PKCS1, RSA].join("\n");
    assert_eq!(parse(&blocks).unwrap(), [ECDSA, RSA, RSA, RSA]);
}

#[test]
fn options_are_kept() {
    let line = format!("command=\"echo \\\"a b\\\"\",no-pty ssh-ed25519 {DATA} me");
    assert_eq!(parse(&line).unwrap(), [line.as_str()]);
}

#[test]
fn a_bad_line_is_named_and_not_dropped() {
    for (bad, problem) in [
        (format!("ssh-ed25519 {}", &DATA[..40]), "incomplete"),
        (format!("ssh-rsa {DATA}"), "damaged"),
        (format!("ssh-ed25519 {DATA} messh-ed25519 {DATA} you"), "two keys"),
        (format!("example.org ssh-ed25519 {DATA}"), "not an SSH public key"),
        (format!("---- BEGIN SSH2 PUBLIC KEY ----\n{DATA}"), "incomplete"),
        ("-----BEGIN OPENSSH PRIVATE KEY-----".to_owned(), "private key"),
    ] {
        let error = parse(&format!("{RSA}\n{bad}")).unwrap_err();
        assert!(error.line == 2 && error.problem.contains(problem), "{bad}: {error}");
    }
}
