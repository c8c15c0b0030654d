"""Headless Chromium that can reach nothing but 127.0.0.1."""

import harness
from selenium import webdriver
from selenium.webdriver.common.by import By


class Browser:
    """Its processes and its profile belong to the cluster, and end with it."""

    def __init__(self, cluster):
        self.cluster = cluster
        port = harness.free_port()
        server = cluster.start_program(
            ["chromedriver", f"--port={port}"],
            "chromedriver",
            {"TMPDIR": cluster.dir, "HOME": cluster.dir},
        )
        cluster.wait_log(server, "started successfully")
        options = webdriver.ChromeOptions()
        for flag in (
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--hide-scrollbars",
            "--disable-background-networking",
            "--disable-component-update",
            "--no-proxy-server",
            "--remote-debugging-pipe",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        ):
            options.add_argument(flag)
        options.set_capability("goog:loggingPrefs", {"browser": "WARNING"})
        url = f"http://127.0.0.1:{port}"
        self.driver = webdriver.Remote(url, options=options)
        self.resize(1280, 1000)

    def resize(self, width, height, scale=1):
        metrics = {"width": width, "height": height, "deviceScaleFactor": scale, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def evaluate(self, expression, *arguments):
        return self.driver.execute_script(f"return {expression}", *arguments)

    def texts(self, selector):
        return self.evaluate(
            "[...document.querySelectorAll(arguments[0])].map((node) => node.textContent)", selector
        )

    def wait_text(self, selector, text):
        self.cluster.wait(
            lambda: text in "\n".join(self.texts(selector)), f"{text!r} in {selector}", pause=0.3
        )

    def find(self, selector):
        return self.driver.find_element(By.CSS_SELECTOR, selector)

    def painted(self, canvas, color):
        """How many pixels of a canvas have one of the theme's colours."""
        return self.driver.execute_script(
            """const canvas = document.querySelector(arguments[0]);
            if (!canvas?.height) return 0;
            const hex = getComputedStyle(canvas).getPropertyValue(`--${arguments[1]}`);
            const copy = new OffscreenCanvas(canvas.width, canvas.height).getContext('2d');
            copy.drawImage(canvas, 0, 0);
            const pixels = copy.getImageData(0, 0, canvas.width, canvas.height).data;
            const wanted = parseInt(`ff${hex.match(/\\w\\w/g).reverse().join('')}`, 16);
            return new Uint32Array(pixels.buffer).filter((pixel) => pixel === wanted).length;""",
            canvas,
            color,
        )

    def problems(self):
        """The console's warnings and errors since the last call."""
        entries = self.driver.execute("getLog", {"type": "browser"})["value"]
        return [entry["message"] for entry in entries]
