//! Templates such as `{pod}`, `{ordinal}` and `{31092+ordinal}`: values that differ between pods, without a
//! shell in the image.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use super::machine;
use super::origin::ReadText;

/// Keys whose values may contain templates.
pub const TEMPLATE_KEYS: &[&str] =
    &["advertised.listeners", "listeners", "broker.rack", "broker.node", "node.id", "broker.id", "log.dirs"];

/// The variable with the number of a pod in its StatefulSet. In Kubernetes, only such pods have the label for
/// it.
const POD_INDEX: &str = "POD_INDEX";

/// Fields, the environment variable with the value of each, and the Kubernetes source of that variable.
const FIELDS: &[(&str, &str, &str)] = &[
    ("pod", "POD_NAME", "fieldRef metadata.name"),
    ("ordinal", POD_INDEX, "fieldRef metadata.labels['apps.kubernetes.io/pod-index']"),
    ("namespace", "POD_NAMESPACE", "fieldRef metadata.namespace"),
    ("service", "SERVICE_NAME", "the serviceName of the StatefulSet"),
    ("pod_ip", "POD_IP", "fieldRef status.podIP"),
    ("host_ip", "HOST_IP", "fieldRef status.hostIP"),
    ("node_name", "NODE_NAME", "fieldRef spec.nodeName"),
    ("zone", "ZONE", "fieldRef metadata.labels['topology.kubernetes.io/zone']"),
];

/// Sources of the values for templates.
#[derive(Clone, Copy)]
pub(crate) struct Pod<'a> {
    env: &'a BTreeMap<String, String>,
    read: &'a ReadText,
}

impl<'a> Pod<'a> {
    pub const fn new(env: &'a BTreeMap<String, String>, read: &'a ReadText) -> Self {
        Self { env, read }
    }

    /// Replaces every `{field}` and `{number+ordinal}` of `text`. Fields inside `${..}` are replaced too, but
    /// the placeholder stays.
    pub fn resolve(&self, text: &str) -> Result<String, String> {
        let mut resolved = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once('{') {
            resolved.push_str(before);
            if before.ends_with('$') {
                resolved.push('{');
                rest = after;
                continue;
            }
            let (field, behind) = after.split_once('}').ok_or_else(|| "has a { without its }".to_owned())?;
            push_value(&mut resolved, &self.value(field.trim())?);
            rest = behind;
        }
        resolved.push_str(rest);
        Ok(resolved)
    }

    fn value(&self, field: &str) -> Result<String, String> {
        if let Some((base, "ordinal")) = field.split_once('+').map(|(base, name)| (base.trim(), name.trim()))
        {
            let base: u64 =
                base.parse().map_err(|_| format!("has {{{field}}}, where a number must stand before +"))?;
            return Ok(base.saturating_add(self.ordinal()?).to_string());
        }
        let Some((name, variable, source)) = FIELDS.iter().find(|(name, ..)| *name == field) else {
            let known: Vec<_> = FIELDS.iter().map(|(name, ..)| format!("{{{name}}}")).collect();
            return Err(format!(
                "has the unknown field {{{field}}} (known: {}, {{NUMBER+ordinal}})",
                known.join(", ")
            ));
        };
        let set = self.env.get(*variable);
        let missing = || {
            format!(
                "has the field {{{name}}}, but the environment has no {variable} (on Kubernetes: {source})"
            )
        };
        match *name {
            "pod" => Ok(self.name()),
            "ordinal" => self.ordinal().map(|ordinal| ordinal.to_string()),
            // Empty if the node has no label, or if Kubernetes does not copy it to pods.
            "zone" => set.cloned().ok_or_else(missing),
            _ => set.filter(|value| !value.is_empty()).cloned().ok_or_else(missing),
        }
    }

    /// The pod's name: `POD_NAME`, else the host name, which differs from it only in the network of the node.
    fn name(&self) -> String {
        let set = self.env.get("POD_NAME").filter(|name| !name.is_empty());
        set.cloned().unwrap_or_else(|| machine::host_name(self.env, self.read))
    }

    /// The pod's number in its StatefulSet: `POD_INDEX`, else the end of the pod's name.
    fn ordinal(&self) -> Result<u64, String> {
        if let Some(index) = self.env.get(POD_INDEX).filter(|index| !index.is_empty()) {
            return index.parse().map_err(|_| format!("needs {POD_INDEX}, and {index:?} is not a number"));
        }
        let name = self.name();
        let number = name.rsplit_once('-').and_then(|(_, number)| number.parse().ok());
        number.ok_or_else(|| {
            format!(
                "needs the pod's number, but {POD_INDEX} is not set and the name {name:?} does not end in one"
            )
        })
    }

    /// The pod's name if it belongs to a StatefulSet: the next pod with the same volumes has the same name.
    pub fn stateful_name(&self) -> Option<String> {
        self.env.get(POD_INDEX).filter(|index| !index.is_empty()).map(|_| self.name())
    }

    /// The node of a pod that belongs to a StatefulSet. Elsewhere the variable may have another meaning.
    pub fn node(&self) -> Option<String> {
        self.stateful_name().and_then(|_| self.value("node_name").ok())
    }

    /// Whether this is a pod of a StatefulSet, and `host` is none of the names and addresses that only work
    /// inside of Kubernetes.
    pub fn is_reached_from_outside_at(&self, host: &str) -> bool {
        let Some(pod) = self.stateful_name() else { return false };
        if let Ok(address) = host.parse::<IpAddr>() {
            let is = |field| self.value(field).is_ok_and(|value| value == host);
            // A pod in the network of its node has the node's address.
            return is("host_ip") || !(address.is_loopback() || is("pod_ip"));
        }
        match host.split('.').collect::<Vec<_>>().as_slice() {
            [name] => self.node().is_some_and(|node| node == *name),
            [first, _] if *first == pod => false,
            [.., last] if self.value("namespace").is_ok_and(|namespace| namespace == *last) => false,
            labels => !labels.contains(&"svc"),
        }
    }
}

/// Appends a value. An IPv6 address in the place of a host gets brackets.
pub(super) fn push_value(text: &mut String, value: &str) {
    if text.ends_with("://") && value.parse::<Ipv6Addr>().is_ok() {
        text.extend(["[", value, "]"]);
    } else {
        text.push_str(value);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::registry::BROKER_KEYS;

    fn resolve(text: &str, env: &[(&str, &str)]) -> Result<String, String> {
        let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let read: ReadText = Arc::new(|_| Ok("from-the-kernel-3\n".to_owned()));
        Pod::new(&env, &read).resolve(text)
    }

    #[test]
    fn pod_advertises_its_name_and_node_port() {
        let env = [("HOSTNAME", "kafka-2"), ("HOST_IP", "10.0.0.7"), ("SERVICE_NAME", "brokers")];
        let text = "INTERNAL://{pod}.{service}:9092,EXTERNAL://{host_ip}:{31092+ordinal}";
        assert_eq!(resolve(text, &env).unwrap(), "INTERNAL://kafka-2.brokers:9092,EXTERNAL://10.0.0.7:31094");
    }

    #[test]
    fn ordinal_comes_from_label_else_from_pod_name_else_from_host_name() {
        assert_eq!(resolve("{ordinal}", &[("POD_INDEX", "7"), ("POD_NAME", "kafka-2")]).unwrap(), "7");
        let without_label = [("POD_INDEX", ""), ("POD_NAME", "kafka-2"), ("HOSTNAME", "node-5")];
        assert_eq!(resolve("{pod} {ordinal} {10+ordinal}", &without_label).unwrap(), "kafka-2 2 12");
        assert_eq!(resolve("{pod} {ordinal}", &[]).unwrap(), "from-the-kernel-3 3");
    }

    #[test]
    fn ipv6_address_gets_brackets_if_used_as_host() {
        let env = [("POD_IP", "fd00::5"), ("ZONE", "a")];
        assert_eq!(
            resolve("A://{pod_ip}:9092,B://[{pod_ip}]:1", &env).unwrap(),
            "A://[fd00::5]:9092,B://[fd00::5]:1"
        );
        assert_eq!(resolve("{zone} {pod_ip}", &env).unwrap(), "a fd00::5");
    }

    #[test]
    fn fields_inside_placeholders_are_replaced() {
        let text = "A://${file:/etc/addresses/{pod}}:{1+ordinal},${plain}";
        assert_eq!(
            resolve(text, &[("POD_NAME", "k-1")]).unwrap(),
            "A://${file:/etc/addresses/k-1}:2,${plain}"
        );
    }

    #[test]
    fn error_names_missing_variable_and_known_fields() {
        let error = |text| resolve(text, &[("HOSTNAME", "web"), ("HOST_IP", "")]).unwrap_err();
        assert_eq!(
            error("{host_ip}"),
            "has the field {host_ip}, but the environment has no HOST_IP (on Kubernetes: fieldRef \
             status.hostIP)"
        );
        assert!(error("{zone}").contains("no ZONE (on Kubernetes: fieldRef metadata.labels['topology"));
        assert!(error("{ordinal}").contains("POD_INDEX is not set and the name \"web\" does not end in one"));
        assert_eq!(error("{pod"), "has a { without its }");
        assert_eq!(
            error("{podd}"),
            "has the unknown field {podd} (known: {pod}, {ordinal}, {namespace}, {service}, {pod_ip}, \
             {host_ip}, {node_name}, {zone}, {NUMBER+ordinal})"
        );
        assert!(error("{x+ordinal}").contains("a number must stand before +"));
    }

    #[test]
    fn documentation_names_every_field_and_its_variable() {
        let doc = BROKER_KEYS.get("advertised.listeners").unwrap().doc;
        for (name, variable, _) in FIELDS {
            assert!(
                doc.contains(&format!("{{{name}}}")) && doc.contains(variable),
                "{name} {variable}: {doc}"
            );
        }
    }
}
