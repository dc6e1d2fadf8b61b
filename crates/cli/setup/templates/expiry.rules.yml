# The expiry of what `queen init` has issued. `queen init --renew` replaces the times here.
# queen.rules.yml watches the certificates that the nodes have loaded.
groups:
  - name: queen-expiry
    rules:
      - alert: QueenCredentialsExpiring
        expr: vector({expires_s} - time()) < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificates and tokens expire on {expires}"
          description: "Run queen init --out DIR --renew, and follow its steps. See docs/deploy.md."

      - alert: QueenCredentialsExpiryImminent
        expr: vector({expires_s} - time()) < 7 * 86400
        labels: { severity: critical }
        annotations:
          summary: "Applications, backups and monitoring lose access on {expires}"
          description: "Run queen init --out DIR --renew, and follow its steps. See docs/deploy.md."
