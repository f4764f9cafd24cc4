"""TLS and SASL settings of the clients, from the variables that tests/system/clients/security.rs sets."""
import os
import ssl
import time


def variable(name):
    return os.environ.get(f"CLIENT_{name}")


def of_librdkafka():
    settings = {
        "security.protocol": variable("PROTOCOL"),
        "ssl.ca.location": variable("CA"),
        "ssl.certificate.location": variable("CERTIFICATE"),
        "ssl.key.location": variable("KEY"),
        "sasl.mechanism": variable("MECHANISM"),
        "sasl.username": variable("USER"),
        "sasl.password": variable("PASSWORD"),
    }
    if variable("TOKEN") is not None:
        settings["oauth_cb"] = lambda _: (variable("TOKEN"), time.time() + 3600)
    return {name: value for name, value in settings.items() if value is not None}


def provider(base, answer):
    """A token provider: a subclass of `base`, as both libraries for Python require."""
    return type("Provider", (base,), {"token": answer})()


def of_python(token_provider):
    """The settings of kafka-python and aiokafka; `token_provider` is the one for OAUTHBEARER."""
    if variable("PROTOCOL") is None:
        return {}
    context = ssl.create_default_context(cafile=variable("CA"))
    if variable("CERTIFICATE") is not None:
        context.load_cert_chain(variable("CERTIFICATE"), variable("KEY"))
    settings = {"security_protocol": variable("PROTOCOL"), "ssl_context": context}
    if variable("MECHANISM") is not None:
        settings["sasl_mechanism"] = variable("MECHANISM")
    if variable("TOKEN") is not None:
        settings["sasl_oauth_token_provider"] = token_provider
    elif variable("MECHANISM") is not None:
        settings["sasl_plain_username"] = variable("USER")
        settings["sasl_plain_password"] = variable("PASSWORD")
    return settings
