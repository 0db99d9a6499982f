import threading

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpResponse
from django.urls import path
from meshnode import CallError, Client

current = threading.local()
client = Client(token=lambda: current.token)
own = Client()


def index(request):
    current.token = request.COOKIES.get("token")
    try:
        name = client.call("profile.Who", "k")
    except CallError as error:
        name = error.status
    own.call("profile.Who", "k")  # takes the socket
    connection.cursor().execute("SELECT 1")  # Django refuses this if it sees an event loop.
    return HttpResponse(f"[{name}]")


urlpatterns = [path("", index)]
database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], DATABASES={"default": database})
app = get_wsgi_application()
