# Pass this file beside fluentd.yaml to collect the host's log files too. It does not read the journal.
fileConfigs:
  01_host_sources.conf: |
    <source>
      @type tail
      @label @HOST
      tag host
      path /var/log/*.log,/var/log/syslog,/var/log/messages
      path_key file
      pos_file /var/log/fluentd-host.pos
      read_from_head true
      follow_inodes true
      <parse>
        @type none
      </parse>
    </source>
    <label @HOST>
      <filter **>
        @type record_transformer
        <record>
          host "#{ENV.fetch('K8S_NODE_NAME')}"
        </record>
      </filter>
      <match **>
        @type relabel
        @label @DISPATCH
      </match>
    </label>
